"""Tells a failed leader from a slow one, without waiting for an attempt's timeout.

A leader that hangs or is cut off keeps its connections. So while a response is late, the client
watches the elections on every node. A partition's attempts leave a node that has lost or missed
its election. All attempts leave if the node has not even reported the term. Each term counts once
against a node, so there is no retry storm.
"""

import asyncio
from collections.abc import Coroutine, Iterator, Sequence
from contextlib import aclosing, contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from . import _limits as limits
from ._config import Config
from ._connection import Connection
from ._node import Node
from .errors import Error
from .v1 import admin_service_pb2 as admin

if TYPE_CHECKING:
    import grpc
else:
    from . import _grpc as grpc

Leaders = Sequence[admin.PartitionLeader | admin.PartitionStatus]


def note_report(node: Node, leaders: Leaders) -> None:
    node.reported_terms = {it.partition: it.term for it in leaders}
    # A deposed leader may hear of its successor although its own packets are lost.
    node.has_led |= {it.partition for it in leaders if it.leader_id == node.id}
    kept = [it for it in leaders if it.leader_id == node.id or it.partition not in node.has_led]
    _note_terms(node, kept)


def _note_terms(node: Node, leaders: Leaders) -> dict[int, int]:
    """Records these elections for the node. Returns the new terms, by partition."""
    won = (it for it in leaders if it.leader_id)
    new = {it.partition: it.term for it in won if it.term > node.terms.get(it.partition, 0)}
    node.terms |= new
    return new


@dataclass
class _Attempt:
    node: Node
    partition: int | None
    is_late: bool = False
    # Replaces the timeout, which would count against the node's connection.
    error: Error | None = None


class _Cluster(Protocol):
    config: Config
    id: str
    closed: bool
    _nodes: dict[str, Node]

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]: ...
    async def _reach(self, node: Node) -> None: ...
    def _avoid(self, node: Node, is_silent: bool) -> None: ...
    def _retire(self, node: Node) -> None: ...


class Failover:
    def __init__(self, cluster: _Cluster) -> None:
        self._cluster = cluster
        self._attempts: dict[asyncio.Timeout, _Attempt] = {}
        self._watches: dict[str, asyncio.Task[None]] = {}
        self._cluster_ids: dict[str, str] = {}

    @contextmanager
    def guard(
        self, node: Node, partition: int | None, limit: asyncio.Timeout, due_in: float = 0
    ) -> Iterator[None]:
        """Lets `limit` expire after an election. Without a `partition`, any election counts."""
        attempt = self._attempts[limit] = _Attempt(node, partition)
        loop = asyncio.get_running_loop()
        timer = loop.call_later(due_in + limits.WATCH_AFTER, self._watch_all, attempt)
        try:
            yield
        except TimeoutError as timeout:
            raise attempt.error or timeout from None
        finally:
            timer.cancel()
            del self._attempts[limit]

    def _watch_all(self, attempt: _Attempt) -> None:
        attempt.is_late = True
        if len(self._cluster._nodes) > 1 and not self._cluster.closed:
            for address, node in self._cluster._nodes.items():
                if address not in self._watches or self._watches[address].done():
                    self._watches[address] = self._cluster._spawn(self._watch(node))

    async def _watch(self, node: Node) -> None:
        loop = asyncio.get_running_loop()
        while suspects := {it.node.address for it in self._attempts.values() if it.is_late}:
            if not self._cluster.id:
                with suppress(Error, grpc.aio.AioRpcError, TimeoutError):
                    await asyncio.wait_for(self._identify(node, suspects), limits.WATCH_PAUSE)
            if self._cluster.id and not node.is_connected():
                await asyncio.sleep(node.turn - loop.time())
                await self._cluster._reach(node)
            next_at = loop.time() + limits.WATCH_PAUSE
            if node.connection:
                with suppress(grpc.aio.AioRpcError):  # The attempts report their own failures.
                    async for report in node.connection.watch():
                        leaders = [*report.partitions, *report.pool_partitions]
                        note_report(node, leaders)
                        loop.call_later(limits.REPORT_LAG, self._leave_outdated, leaders)
            await asyncio.sleep(next_at - loop.time())

    async def _identify(self, node: Node, suspects: set[str]) -> None:
        """Adopts the node's cluster, unless the node may be a stray endpoint of another one."""
        await node.name.wait()
        async with aclosing(Connection(self._cluster.config, node.address, node.name)) as spare:
            status = await spare.status()
        self._cluster_ids[node.address] = status.cluster_id
        agreeing = list(self._cluster_ids.values()).count(status.cluster_id)
        members = {member.client_address for it in status.partitions for member in it.members}
        if (len(members) > 1 and members & suspects) or 2 * agreeing > len(self._cluster._nodes):
            self._cluster.id = self._cluster.id or status.cluster_id

    def _leave_outdated(self, leaders: list[admin.PartitionLeader]) -> None:
        for node in self._cluster._nodes.values():
            waiting = {limit: it for limit, it in self._attempts.items() if it.node is node}
            is_used = (node.is_reachable or waiting) and not self._cluster.closed
            others = [it for it in leaders if it.leader_id != node.id]
            # A node without a replica hears of an election later.
            others = [it for it in others if not it.replica_ids or node.id in (0, *it.replica_ids)]
            if is_used and (lost := _note_terms(node, others)):
                is_silent = all(node.reported_terms.get(it, 0) < lost[it] for it in lost)
                self._cluster._avoid(node, is_silent)
                if is_silent:
                    node.times_left += 1
                    self._cluster._retire(node)
                for limit, attempt in waiting.items():
                    if not is_silent and attempt.partition in (None, *lost):
                        message = f"{node.address} has lost or missed an election"
                        attempt.error = Error(message, "LEADERSHIP_LOST", transient=True)
                    if (is_silent or attempt.error) and not limit.expired():
                        limit.reschedule(0)
