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

from . import _limits as limits

File = str | os.PathLike[str]

_IDENTITY = ("tls_cert", "tls_key", "token_file", "token")
_CONTEXT_KEYS = ("endpoints", "tls_ca", "tls_cert", "tls_key", "token_file", "session_prefix")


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
        self.read_tls()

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
        if str(self.token_file).startswith("hlt_") and not Path(str(self.token_file)).exists():
            raise ValueError("token_file takes a path; pass the token itself as token")
        token = _read_text(self.token_file) if self.token_file else self.token
        if token is not None and not re.fullmatch(r"[!-~]+", token.strip()):
            raise ValueError(f"{self.token_file or 'token'} must hold one word of ASCII")
        return token and token.strip()

    def read_tls(self) -> grpc.ChannelCredentials | None:
        files = {"ca": self.tls_ca, "key": self.tls_key, "cert": self.tls_cert}
        ca, key, cert = (_read_pem(it, name == "key") if it else None for name, it in files.items())
        return grpc.ssl_channel_credentials(ca, key, cert) if ca else None


def _read_text(file: File) -> str:
    try:
        with open(file, "rb") as opened:
            data = opened.read(limits.FILE_BYTES + 1)
        if len(data) > limits.FILE_BYTES:
            raise ValueError(f"{file} is too large; check the path")
        return data.decode("utf-8-sig")
    except OSError as error:
        raise ValueError(f"{file} cannot be read: {error.strerror}") from None
    except UnicodeDecodeError:
        raise ValueError(f"{file} is not text in UTF-8; save it as that") from None


def _read_pem(file: File, is_key: bool) -> bytes:
    """Undoes what editors and `cat` do to PEM, and checks it: gRPC would only fail to connect."""
    label = "(?:EC |RSA )?PRIVATE KEY" if is_key else "CERTIFICATE"
    text = _read_text(file)
    blocks = re.findall(rf"-----BEGIN ({label})-----([\w+/=\s]+)-----END \1-----", text, re.ASCII)
    if not blocks or len(blocks) != len(re.findall(f"-----BEGIN {label}", text)):
        kind = "one unencrypted private key" if is_key else "whole certificates"
        raise ValueError(f"{file} must hold {kind} in PEM format")
    pem = "".join(
        "\n".join([f"-----BEGIN {name}-----", *body.split(), f"-----END {name}-----\n"])
        for name, body in blocks
    )
    try:
        if not is_key:
            ssl.create_default_context(cadata=pem)
    except ssl.SSLError as error:
        raise ValueError(f"{file} has a damaged certificate: {error}") from None
    return pem.encode()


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
        file = tomllib.loads(_read_text(path)) if path.exists() else {}
    except tomllib.TOMLDecodeError as error:
        raise ValueError(f"{path}: {error}") from None
    current, contexts = file.pop("current", None), file.pop("contexts", {})
    if file or not isinstance(current, str | None) or not isinstance(contexts, dict):
        raise ValueError(f"{path} may have only the name `current` and the table `contexts`")
    if (name := name or current) is None:
        return {}
    if not isinstance(context := contexts.get(name), dict):
        raise ValueError(f"{path} has no context {name!r}; see `huntctl context list`")
    for key, value in context.items():
        # Ignoring a misspelled key could turn TLS off.
        texts = value if key == "endpoints" and isinstance(value, list) else [value]
        if key not in _CONTEXT_KEYS or not all(isinstance(text, str) for text in texts):
            raise ValueError(f"{path}: in context {name!r}, {key!r} is unknown or is not text")
    return context
