"""Streaming calls, which end when their node falls silent or misses an election."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Generic, TypeVar

from google.protobuf.message import Message

from ._cluster import KNOWS_POOLS, Cluster
from ._node import Node
from .errors import Error

if TYPE_CHECKING:
    import grpc
else:
    from . import _grpc as grpc

M = TypeVar("M", bound=Message)


class Stream(Generic[M]):
    """A streaming call to one node. Without a `request`, the client streams too."""

    def __init__(
        self,
        cluster: Cluster,
        node: Node,
        partition: int,
        method: str,
        response: type[M],
        request: Message | None = None,
    ) -> None:
        assert node.connection
        self._cluster, self._node, self._partition = cluster, node, partition
        self._connection, self._is_new = node.connection, True
        self._times_left = node.times_left
        self._call = node.connection.call(method, request, response, KNOWS_POOLS, streams=True)

    async def read(self, timeout: float, size: int = 0, due_in: float = 0) -> M | None:
        """Returns the next message, or None if the node has ended the stream without an error."""
        if self._node.times_left != self._times_left:
            raise Error(f"{self._node.address} has missed an election", transient=True)
        limit, due_in = asyncio.timeout(timeout), 0 if self._is_new else due_in
        guard = self._cluster._failover.guard(self._node, self._partition, limit, due_in)
        with self._cluster.observe(self._node, self._connection), guard:
            async with self._cluster.limit(self._node, limit, size):
                message = await self._call.read()
                if self._is_new:
                    self._is_new = False
                    headers = await self._call.initial_metadata()
                    self._cluster.note_success(self._node, self._partition, headers)
        return None if message is grpc.aio.EOF else message

    async def write(self, message: Message) -> None:
        # If the stream has ended, `read` says why.
        with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            await self._call.write(message)

    def claim_heartbeat(self) -> bool:
        """Returns True for one open stream of a connection. Its silence moves the others too."""
        if not self._connection.heartbeat or self._connection.heartbeat.done():
            self._connection.heartbeat = self._call
        return self._connection.heartbeat is self._call

    def cancel(self) -> None:
        self._call.cancel()
