"""The endpoints and credentials of a client, resolved by the same rules as in huntctl."""

import ipaddress
import math
import os
import re
import ssl
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypedDict

import grpc

File = str | os.PathLike[str]

_IDENTITY = ("tls_cert", "tls_key", "token_file", "token")


class Options(TypedDict, total=False):
    """The keyword arguments of a client."""

    context: str | None
    tls_ca: File | None
    tls_cert: File | None
    tls_key: File | None
    token: str | None
    token_file: File | None
    timeout: float


def check_timeout(name: str, seconds: float) -> float:
    if not 0 < seconds < math.inf:
        raise ValueError(f"{name} must be a positive number of seconds, not {seconds}")
    return seconds


@dataclass(frozen=True)
class Config:
    endpoints: Sequence[str]
    tls_ca: File | None = None
    tls_cert: File | None = None
    tls_key: File | None = None
    token_file: File | None = None
    token: str | None = field(default=None, repr=False)
    session_prefix: str = ""
    timeout: float = 10.0

    def __post_init__(self) -> None:
        check_timeout("timeout", self.timeout)
        if bool(self.tls_cert) != bool(self.tls_key) or (self.tls_cert and not self.tls_ca):
            raise ValueError("a client certificate needs all of tls_cert, tls_key and tls_ca")
        if self.token and self.token_file:
            raise ValueError("give token or token_file, not both")
        for address in self.endpoints:
            match = re.fullmatch(r"(\[[0-9a-fA-F:.]+\]|[\w.-]+):([0-9]{1,5})", address)
            if not match or not 0 < int(match[2]) < 65536:
                raise ValueError(f"the endpoint {address!r} is not of the form host:port")
            if not self.allows(address):
                raise ValueError(f"a token is sent to {address} only over TLS: give tls_ca")
        self.read_token()
        # gRPC reports an unusable file only as a failed connection.
        try:
            if self.tls_ca:
                context = ssl.create_default_context(cafile=self.tls_ca)
                if self.tls_cert:
                    context.load_cert_chain(self.tls_cert, self.tls_key, password="")
        except OSError as error:
            files = ", ".join(str(it) for it in (self.tls_ca, self.tls_cert, self.tls_key) if it)
            raise ValueError(f"cannot use the TLS files {files}: {error}") from error

    def allows(self, address: str) -> bool:
        """Returns whether calling `address` keeps the token off unencrypted networks."""
        host = address.rpartition(":")[0].strip("[]")
        if self.tls_ca or (self.token is None and not self.token_file) or host == "localhost":
            return True
        try:
            return ipaddress.ip_address(host).is_loopback
        except ValueError:
            return False

    def read_token(self) -> str | None:
        token = Path(self.token_file).read_text("latin-1") if self.token_file else self.token
        if token is not None and not re.fullmatch(r"[!-~]+", token.strip()):
            raise ValueError(f"{self.token_file or 'token'} must hold one word of ASCII")
        return token and token.strip()

    def read_tls(self) -> grpc.ChannelCredentials | None:
        files = (self.tls_ca, self.tls_key, self.tls_cert)
        ca, key, cert = (Path(file).read_bytes() if file else None for file in files)
        return grpc.ssl_channel_credentials(ca, key, cert) if self.tls_ca else None


def resolve(endpoints: str | Sequence[str] | None, options: Options) -> Config:
    """Arguments override the environment, which overrides the context."""
    given: dict[str, Any] = {key: value for key, value in options.items() if value is not None}
    if endpoints is None:
        endpoints = os.environ.get("HUNTLOG_ENDPOINTS") or None
    elif not endpoints:
        raise ValueError("the list of endpoints is empty")
    context = given.pop("context", None) or os.environ.get("HUNTLOG_CONTEXT")
    # Explicit endpoints may be another cluster's, so they do not get the current credentials.
    stored = _read_context(context) if context or not endpoints else {}
    # A stored token would take precedence over a given certificate, so identities do not mix.
    keys = ("tls_ca", "session_prefix", *(_IDENTITY if given.keys().isdisjoint(_IDENTITY) else ()))
    addresses = endpoints or stored.get("endpoints") or "127.0.0.1:7650"
    if isinstance(addresses, str):
        addresses = addresses.split(",")
    settings = {key: stored[key] for key in keys if key in stored} | given
    return Config([address.strip() for address in addresses], **settings)


def _read_context(name: str | None) -> dict[str, Any]:
    base = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    path = Path(base, "huntlog/contexts.toml")
    try:
        file = tomllib.loads(path.read_text("utf-8"))
    except (FileNotFoundError, NotADirectoryError):
        file = {}
    except tomllib.TOMLDecodeError as error:
        raise ValueError(f"{path}: {error}") from error
    name = name or file.get("current")
    if name and name not in file.get("contexts", {}):
        raise ValueError(f"{path} has no context {name!r}; see `huntctl context list`")
    return dict(file["contexts"][name]) if name else {}
