"""One connection to a node, and the calls in flight on it."""

import asyncio
import time
from typing import TYPE_CHECKING, Any

from google.protobuf.message import Message

from . import _limits as limits
from ._config import Config
from ._names import Name
from .errors import Error
from .v1 import admin_service_pb2 as admin

if TYPE_CHECKING:
    import grpc
else:
    from . import _grpc as grpc

_CHANNEL_OPTIONS = [
    ("grpc.max_receive_message_length", limits.MESSAGE_BYTES),
    # Otherwise a new channel shares the socket and the backoff of the one that it replaces.
    ("grpc.use_local_subchannel_pool", 1),
    # Otherwise `http_proxy` could take a token that is meant for loopback onto the network.
    ("grpc.enable_http_proxy", 0),
    # The least that gRPC allows. A name's first address may be silent, as with broken IPv6.
    ("grpc.happy_eyeballs_connection_attempt_delay_ms", 100),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
]


class Connection:
    def __init__(self, config: Config, address: str, name: Name) -> None:
        # Each connection reads the files again, so renewed credentials need no restart.
        try:
            (ca, key, cert), token = config.read_tls(), config.read_token()
        except ValueError as error:
            raise Error(f"cannot read the credentials: {error}", transient=True) from error
        target = name.target(address.rpartition(":")[2])
        # TLS verifies the certificate against the authority.
        options = [*_CHANNEL_OPTIONS, ("grpc.default_authority", address)]
        if ca:
            tls = grpc.ssl_channel_credentials(ca, key, cert)
            self._channel = grpc.aio.secure_channel(target, tls, options)
        else:
            self._channel = grpc.aio.insecure_channel(target, options)
        self.headers = {"authorization": f"Bearer {token}"} if token else {}
        self.opened_at = time.monotonic()
        # The start of the first wait for the node since its last response.
        self.waiting_since: float | None = None
        # The worker's call that renews often, to notice silence early.
        self.heartbeat: Any = None
        self._calls: set[Any] = set()
        self._call_ended = asyncio.Event()

    def is_ready(self) -> bool:
        return self._channel.get_state() == grpc.ChannelConnectivity.READY

    def is_silent(self) -> bool:
        """Returns whether it may be dead. gRPC takes more than a minute to notice that."""
        since = self.waiting_since
        return since is not None and time.monotonic() - since > limits.CONNECTION_SILENCE

    def call(
        self,
        method: str,
        request: Message | None,
        response: type[Message],
        headers: dict[str, str] | None = None,
        *,
        timeout: float | None = None,
        streams: bool = False,
    ) -> Any:
        """Starts a call. With `streams` the node streams, and without a `request` both sides do."""
        codec = f"/huntlog.v1.{method}", lambda it: it.SerializeToString(), response.FromString
        metadata = tuple((self.headers | (headers or {})).items())
        call: Any
        if request is None:
            call = self._channel.stream_stream(*codec)(metadata=metadata)
        elif streams:
            call = self._channel.unary_stream(*codec)(request, metadata=metadata, timeout=timeout)
        else:
            call = self._channel.unary_unary(*codec)(request, metadata=metadata, timeout=timeout)
        self._calls.add(call)
        call.add_done_callback(self._forget)
        return call

    async def status(self, headers: dict[str, str] | None = None) -> admin.GetStatusResponse:
        method, request = "AdminService/GetStatus", admin.GetStatusRequest()
        call = self.call(method, request, admin.GetStatusResponse, headers)
        status: admin.GetStatusResponse = await call
        return status

    def watch(self) -> Any:
        method, request = "AdminService/WatchCluster", admin.WatchClusterRequest()
        response = admin.WatchClusterResponse
        return self.call(method, request, response, timeout=limits.WATCH_TIMEOUT, streams=True)

    def ping(self) -> Any:
        """Starts the cheapest call. It is done as soon as the node responds in any way."""
        check: Any = self._channel.unary_unary("/grpc.health.v1.Health/Check")
        return check(b"", metadata=tuple(self.headers.items()))

    async def drain(self) -> None:
        """Closes after the calls in flight, which may be slow but alive, or when cancelled."""
        try:
            while self._calls:
                self._call_ended.clear()
                await self._call_ended.wait()
        finally:
            await self.aclose()

    async def aclose(self) -> None:
        await self._channel.close()

    def _forget(self, call: Any) -> None:
        self._calls.discard(call)
        self._call_ended.set()
