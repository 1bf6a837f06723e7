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

from . import _limits as limits

File = str | os.PathLike[str]
# The path of a file in PEM format, or such text itself.
Pem = File | bytes

_IDENTITY = ("tls_cert", "tls_key", "token_file", "token")
_CONTEXT_KEYS = ("endpoints", "tls_ca", "tls_cert", "tls_key", "token_file", "session_prefix")


class Options(TypedDict, total=False):
    """The keyword arguments of a client."""

    context: str | None
    tls_ca: Pem | None
    tls_cert: Pem | None
    tls_key: Pem | None
    token: str | None
    token_file: File | None
    timeout: float
    follow_leader: bool


def check_timeout(name: str, seconds: float) -> float:
    if not 0 < seconds < math.inf:
        raise ValueError(f"{name} must be a positive number of seconds, not {seconds}")
    return seconds


@dataclass(frozen=True)
class Config:
    endpoints: Sequence[str]
    tls_ca: Pem | None = None
    tls_cert: Pem | None = field(default=None, repr=False)  # One text may hold the key too.
    tls_key: Pem | None = field(default=None, repr=False)
    token_file: File | None = None
    token: str | None = field(default=None, repr=False)
    session_prefix: str = ""
    timeout: float = 10.0
    follow_leader: bool = True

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
        token = _read_text(self.token_file, "token_file") if self.token_file else self.token
        if token is not None and not re.fullmatch(r"[!-~]+", token.strip()):
            raise ValueError(f"{self.token_file or 'token'} must hold one word of ASCII")
        return token and token.strip()

    def read_tls(self) -> list[bytes | None]:
        """Returns the CA, the key and the certificate."""
        sources = {"tls_ca": self.tls_ca, "tls_key": self.tls_key, "tls_cert": self.tls_cert}
        return [_read_pem(it, setting) if it else None for setting, it in sources.items()]


def _read_text(file: File | bytes, setting: str) -> str:
    # A value that names no file may be the secret itself.
    name = os.fsdecode(file) if os.path.exists(file) else f"the file given as {setting}"
    try:
        with open(file, "rb") as opened:
            data = opened.read(limits.FILE_BYTES + 1)
        if len(data) > limits.FILE_BYTES:
            raise ValueError(f"{name} is too large; check the path")
        return data.decode("utf-8-sig")
    except OSError as error:
        raise ValueError(f"{name} cannot be read: {error.strerror}") from None
    except UnicodeDecodeError:
        raise ValueError(f"{name} is not text in UTF-8; save it as that") from None


def _read_pem(source: Pem, setting: str) -> bytes:
    """Undoes what editors and `cat` do to PEM, and checks it: gRPC would only fail to connect."""
    is_key = setting == "tls_key"
    label = "(?:EC |RSA )?PRIVATE KEY" if is_key else "CERTIFICATE"
    file, text = setting, os.fsdecode(source)
    if "-----BEGIN" not in text:
        file, text = text, _read_text(source, setting)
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
        file = tomllib.loads(_read_text(path, "contexts")) if path.exists() else {}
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
