"""Host names, resolved by the system. gRPC would start afresh for each channel, and wait."""

import asyncio
import ipaddress
import math
import socket
import time
from contextlib import suppress

from . import _limits as limits
from ._threads import Threads
from .errors import Error

# A look-up cannot be cancelled, and in asyncio's executor it would delay the interpreter's exit.
_threads = Threads("huntlog-dns")


def _resolve(host: str) -> list[str]:
    """Returns the addresses in IPv6 form, since a target of gRPC has only one family.

    gRPC dials a mapped address over IPv4, also on a machine without IPv6.
    """
    found = (it[4] for it in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM))
    return [f"{it[0]}%25{it[3]}" if len(it) == 4 else f"::ffff:{it[0]}" for it in found]


class Name:
    """A host, its last good addresses, and at most one look-up in flight."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._addresses: list[str] = []
        self._task: asyncio.Task[None] | None = None
        self._failure = ""
        self._pause = limits.LOOKUP_PAUSE[0]
        self.resolved_at = self._due_at = self._started_at = -math.inf
        with suppress(ValueError):
            ipaddress.ip_address(host.strip("[]"))
            self.resolved_at = self._due_at = math.inf  # A literal is never out of date.

    def look_ahead(self) -> None:
        if not self._addresses:
            self._refresh()

    async def wait(self, extra: float = 0.0) -> None:
        """Starts a look-up if due, and waits briefly. A slow one serves a later attempt."""
        self._refresh()
        if self._task and (self._addresses or not self._failure):
            wait = limits.LOOKUP_WAIT_AGAIN if self._addresses else limits.LOOKUP_WAIT + extra
            await asyncio.wait([self._task], timeout=self._started_at + wait - time.monotonic())

    def target(self, port: str) -> str:
        """Returns the last good addresses as a target of gRPC."""
        if self.resolved_at == math.inf:
            return f"{self._host}:{port}"
        if not self._addresses:
            raise Error(f"{self._host}:{port} has no known address", transient=True)
        return "ipv6:" + ",".join(f"[{it}]:{port}" for it in self._addresses)

    def problem(self) -> str | None:
        """Returns why the addresses are missing or may be out of date."""
        if self._failure:
            return f"the DNS look-up of {self._host} has failed: {self._failure}"
        is_slow = self._started_at + limits.LOOKUP_WAIT <= time.monotonic()
        if self._task and (not self._addresses or is_slow):
            return f"the DNS look-up of {self._host} has not finished"
        return None

    def _refresh(self) -> None:
        if not self._task and self._due_at <= (now := time.monotonic()):
            self._task = asyncio.create_task(self._look_up())
            self._started_at = now

    async def _look_up(self) -> None:
        shortest, longest = limits.LOOKUP_PAUSE
        self._pause = min(2 * self._pause, longest)
        try:
            found = _threads.submit(lambda: _resolve(self._host))
            self._addresses = await asyncio.wrap_future(found)
            self.resolved_at, self._failure, self._pause = time.monotonic(), "", shortest
        except Exception as error:  # Also a malformed name, or a thread that cannot start.
            self._failure = str(error)
        self._task, self._due_at = None, time.monotonic() + self._pause
