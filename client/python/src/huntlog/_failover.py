"""Tells a failed leader from a slow one, without waiting for an attempt's timeout.

A leader that hangs or is cut off keeps its connections. So once an attempt has waited briefly, the
client watches the elections on every node. It leaves a node that has lost an election, or missed
one that another node reports. Each term counts once against a node, so there is no retry storm.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from . import _limits as limits
from .v1 import admin_service_pb2 as admin

if TYPE_CHECKING:
    import grpc

    from ._cluster import Cluster, Node
else:
    from . import _grpc as grpc

Leaders = Sequence[admin.PartitionLeader | admin.PartitionStatus]


def note_report(node: "Node", leaders: Leaders) -> None:
    # A deposed leader may hear of its successor although its own packets are lost.
    node.has_led |= {it.partition for it in leaders if it.leader_id == node.id}
    kept = [it for it in leaders if it.leader_id == node.id or it.partition not in node.has_led]
    _note_terms(node, kept)


def _note_terms(node: "Node", leaders: Leaders) -> bool:
    """Records these elections for the node. Returns whether any was new."""
    won = (it for it in leaders if it.leader_id)
    new = {it.partition: it.term for it in won if it.term > node.terms.get(it.partition, 0)}
    node.terms |= new
    return bool(new)


class Failover:
    def __init__(self, cluster: "Cluster") -> None:
        self._cluster = cluster
        self._attempts: dict[asyncio.Timeout, Node] = {}
        self._watches: dict[str, asyncio.Task[None]] = {}

    @contextmanager
    def guard(self, node: "Node", limit: asyncio.Timeout) -> Iterator[None]:
        """Lets `limit` expire early if the node fails. Callers treat that like any timeout."""
        timer = asyncio.get_running_loop().call_later(limits.WATCH_AFTER, self._watch_all)
        self._attempts[limit] = node
        try:
            yield
        finally:
            timer.cancel()
            del self._attempts[limit]

    def _watch_all(self) -> None:
        if len(self._cluster._nodes) > 1 and not self._cluster.closed:
            for address, node in self._cluster._nodes.items():
                if address not in self._watches or self._watches[address].done():
                    self._watches[address] = self._cluster._spawn(self._watch(node))

    async def _watch(self, node: "Node") -> None:
        loop = asyncio.get_running_loop()
        while self._attempts:
            if not node.is_connected():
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

    def _leave_outdated(self, leaders: Leaders) -> None:
        for node in self._cluster._nodes.values():
            waiting = [it for it, at in self._attempts.items() if at is node and not it.expired()]
            is_used = (node.is_reachable or waiting) and not self._cluster.closed
            if is_used and _note_terms(node, [it for it in leaders if it.leader_id != node.id]):
                node.times_left += 1
                self._cluster._retire(node)
                self._cluster._avoid(node, is_silent=True)
                for limit in waiting:
                    limit.reschedule(0)
