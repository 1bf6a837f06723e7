"""Connections to the nodes: discovery, the choice of a node, and retries."""

import asyncio
import logging
import math
import random
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Any, TypeVar

from google.protobuf.message import Message

from . import _limits as limits
from ._config import Config, check_timeout
from ._connection import Connection
from ._failover import Failover, note_report
from ._names import Name
from ._node import Node
from .errors import UPGRADE_ADVICE, Error, NotApplied, OutcomeUnknown, from_status, timed_out
from .v1 import admin_service_pb2 as admin
from .v1 import hunt_service_pb2 as hunts

if TYPE_CHECKING:
    import grpc
else:
    from . import _grpc as grpc

log = logging.getLogger("huntlog")

T = TypeVar("T")
M = TypeVar("M", bound=Message)

_ID_HEADER = "huntlog-cluster-id"
# Tells the node that a reader or a worker covers the partitions of pools.
KNOWS_POOLS = {"huntlog-knows-pools": "1"}
# Asks the node for signs of life during an upload, behind which a keepalive ping would queue.
_RECEIPTS = {"huntlog-receipts": "1"}
# These refusals hold for every attempt, also for one whose response was lost.
_DECIDED = ("KEY_REUSED", "REVISION_MISMATCH")
_PROGRESS = "progress_ppm"
_POOL_PREFIX = re.compile(r"@([a-z0-9_-]{1,32})/")
# gRPC has no status code for a failed handshake, so its messages tell the causes apart.
_TLS_FAILURES = {
    "Failed parsing HTTP/2": "check the port, and give tls_ca if the node requires TLS",
    "create security handshaker": "check that tls_key is the key of tls_cert",
    "TSI_DATA_CORRUPTED": "check that the node trusts the CA of tls_cert",
    "SSL_ERROR_SSL": "check that the node uses TLS, with a certificate from tls_ca",
    "erification": "check that the node's certificate lists this address",
}


def pool_named_by(hunt: str) -> str | None:
    """Returns the name in an id like "@name/pier", whether such a pool exists or not."""
    found = _POOL_PREFIX.match(hunt)
    return found[1] if found else None


def _has_peers(status: admin.GetStatusResponse) -> bool:
    return any(len(it.members) > 1 for it in status.partitions)


class Backoff:
    """The pauses between the attempts of one call, and the timeout of the next attempt."""

    def __init__(self) -> None:
        self.timeout = limits.ATTEMPT_TIMEOUT[0]
        self._delay = limits.BACKOFF[0]
        self._expiries = 0

    async def wait(self, error: Error) -> None:
        if error.reason == "DEADLINE":
            self._expiries += 1
            if self._expiries % 2 == 0:
                self.timeout = min(2 * self.timeout, limits.ATTEMPT_TIMEOUT[1])
        await asyncio.sleep(max(error.retry_after, self._delay * random.uniform(0.5, 1)))
        self._delay = min(2 * self._delay, limits.BACKOFF[1])


class Cluster:
    def __init__(self, config: Config) -> None:
        self.config = config
        self.timeout = config.timeout
        self.closed = False
        self._names: dict[str, Name] = {}
        self._nodes = {address: self._new_node(address) for address in config.endpoints}
        self._preferred: dict[int, Node] = {}
        # The leaders that the first node has named, until each partition's first call.
        self._first_leaders: dict[int, int] = {}
        self.id = ""
        # The number of partitions outside pools, and of all. Pools are only ever added.
        self.original = self.total = 0
        self.pools: dict[str, range] = {}
        self._located: dict[str, int] = {}
        self._is_placed = False
        # The highest feature level that a node has reported.
        self._level = 0
        self._addresses: dict[int, str] = {}
        self._polling: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._failover = Failover(self)
        self._slow_until = 0.0
        # The time at which silent connections were last given up.
        self._retired_at = -math.inf

    def _new_node(self, address: str) -> Node:
        host = address.rpartition(":")[0]
        return Node(address, self._names.setdefault(host, Name(host)))

    def _look_ahead(self) -> None:
        """Resolves the names that have no address yet, so that a failover need not wait for DNS."""
        if not self.closed:
            for name in self._names.values():
                name.look_ahead()

    def timeout_or(self, given: float | None) -> float:
        return self.timeout if given is None else check_timeout("timeout", given)

    async def partitions(self) -> range:
        """Returns the partitions that are known so far, those of pools included."""
        if not self.total:
            await self.retry(0, lambda timeout: self.connect(0, timeout), self.timeout)
        return range(self.total)

    async def refresh(self, timeout: float | None = None) -> None:
        """Learns the pools that have been added."""
        method, request = "AdminService/GetStatus", admin.GetStatusRequest()
        self._learn_layout(await self.call(method, request, admin.GetStatusResponse, timeout))

    def poll_pools(self) -> None:
        """Starts a `refresh` in the background, unless this has done so just now."""

        async def poll() -> None:
            with suppress(Error):  # The callers' own streams report an outage.
                await self.refresh()
            await asyncio.sleep(limits.POOLS_INTERVAL)

        if not self.closed and (self._polling is None or self._polling.done()):
            self._polling = asyncio.create_task(poll())

    async def prefer_home_of(self, hunt: str) -> int:
        """Returns a partition whose leader has the hunt. Without placement, every node has."""
        await self.partitions()
        if not self._is_placed:
            return 0
        partition = await self.locate(hunt)
        if partition not in self._preferred:
            method, request = "AdminService/GetPlacement", admin.GetPlacementRequest()
            placement = await self.call(method, request, admin.GetPlacementResponse, None)
            for it in placement.partitions:
                node = self._nodes.get(self._addresses.get(it.leader_id, ""))
                if node and node.avoided_until <= time.monotonic():
                    self._preferred.setdefault(it.partition, node)
            await asyncio.gather(*self._explore(self._preferred.values()), return_exceptions=True)
        return partition

    async def locate(self, hunt: str, timeout: float | None = None) -> int:
        """Asks the cluster: the hash depends on its Unicode tables, which may not be Python's."""
        pool = pool_named_by(hunt)
        if self.original == 1 and not pool:
            return 0
        if (cached := self._located.get(hunt)) is not None and self._is_in(cached, pool):
            return cached

        async def attempt(timeout: float) -> int:
            node = await self.connect(0, timeout)
            method, request = "HuntService/LocateHunt", hunts.LocateHuntRequest(hunt=hunt)
            located = await self.send(node, 0, method, request, hunts.LocateHuntResponse, timeout)
            if located.partition >= self.total:
                await self.refresh(timeout)
            with self.observe(node):
                if not self._is_in(located.partition, pool):
                    message = f"not all nodes know the pool {pool} yet"
                    raise Error(message, "POOL_PENDING", transient=True)
            return located.partition

        partition = await self.retry(0, attempt, timeout)
        if len(self._located) >= limits.LOCATED_HUNTS:
            del self._located[next(iter(self._located))]
        self._located[hunt] = partition
        return partition

    def _is_in(self, partition: int, pool: str | None) -> bool:
        """Returns whether the known pools allow this partition for a hunt that names `pool`."""
        return partition in self.pools.get(pool or "", range(self.original))

    def may_have_older_nodes(self) -> bool:
        return self._level < limits.LEVEL

    async def check_nodes_understand(self, what: str, level: int) -> None:
        """Raises `NotApplied` if a node is older than `level`, and so would ignore `what`.

        Nodes forward requests, so any of them can get it. None is below the cluster's level.
        """
        if self._level < level:
            with suppress(Error):
                await self.refresh(limits.ATTEMPT_TIMEOUT[0])
        if self._level >= level:
            return
        for node in list(self._nodes.values()):
            with suppress(Error):  # The request itself reports an outage.
                await self.connect(0, limits.ATTEMPT_TIMEOUT[0], node)
            if node.is_connected() and node.level_max < level:
                message = f"{node.address} would ignore {what}; {UPGRADE_ADVICE}"
                raise NotApplied(message, "FEATURE_LEVEL")

    async def call(
        self, method: str, request: Message, response: type[M], timeout: float | None = None
    ) -> M:
        """Makes a read that any node takes for all partitions."""

        async def attempt(timeout: float) -> M:
            node = await self.connect(0, timeout)
            return await self.send(node, 0, method, request, response, timeout)

        return await self.retry(0, attempt, timeout)

    async def write(
        self, partition: int, method: str, request: Message, response: type[M], timeout: float
    ) -> M:
        """Makes an idempotent write. Raises `NotApplied` or `OutcomeUnknown`.

        An attempt of unknown outcome outweighs every later refusal.
        """
        unanswered = 0

        async def attempt(timeout: float) -> M:
            nonlocal unanswered
            node = await self.connect(partition, timeout)
            unanswered += 1
            try:
                return await self.send(node, partition, method, request, response, timeout)
            except NotApplied:
                unanswered -= 1
                raise

        try:
            return await self.retry(partition, attempt, timeout)
        except Error as error:
            is_unknown = unanswered and error.reason not in _DECIDED
            raise (OutcomeUnknown if is_unknown else NotApplied)._from(error) from None

    async def retry(
        self,
        partition: int,
        attempt: Callable[[float], Awaitable[T]],
        given: float | None,
        limit: asyncio.Timeout | None = None,
    ) -> T:
        """Repeats an idempotent `attempt` after transient errors, for the `given` seconds.

        The default timeout starts again whenever a replay of the past reports progress.
        """
        timeout = self.timeout if given is None else given
        backoff, last, done_ppm = Backoff(), None, 0
        with suppress(TimeoutError):
            async with limit or asyncio.timeout(timeout) as limit:
                while True:
                    try:
                        return await attempt(backoff.timeout)
                    except Error as error:
                        if not error.transient:
                            raise
                        last = error
                    before_ppm, done_ppm = done_ppm, int(last.metadata.get(_PROGRESS, done_ppm))
                    if done_ppm <= before_ppm:
                        await backoff.wait(last)
                        continue
                    log.info("replaying the past: %d%%", done_ppm // 10_000)
                    if given is None:
                        limit.reschedule(asyncio.get_running_loop().time() + timeout)
        # Otherwise calls with a timeout below an attempt's would never leave a hung node.
        self._avoid(self._choose(partition), is_silent=last is None)
        raise timed_out(timeout, last)

    def _choose(self, partition: int) -> Node:
        """Prefers nodes that have responded, since an advertised address may never do so."""
        if (preferred := self._preferred.get(partition)) and preferred.is_reachable:
            return preferred
        nodes = self._nodes.values()
        return min(nodes, key=lambda it: (not it.is_reachable, not it.has_responded, it.turn))

    def _find(self, partition: int) -> Node:
        """Chooses a node. A leader that is new, and all others after a failure, are explored."""
        node = self._choose(partition)
        if preferred := self._preferred.get(partition):
            self._explore([preferred])
        elif node.has_responded and node.turn:
            self._explore(it for it in self._nodes.values() if it is not node)
        return node

    def _explore(self, nodes: Iterable[Node]) -> list[asyncio.Task[None]]:
        """Connects in the background to those that may have become reachable."""
        now = time.monotonic()
        due = {it.address: it for it in nodes if not it.is_reachable and it.turn <= now}
        return [self._spawn(self._reach(it)) for it in due.values() if not it.connecting.locked()]

    async def _reach(self, node: Node) -> None:
        # Calls go to a node that has responded, and must not wait long behind this attempt.
        timeout = max(limits.ATTEMPT_TIMEOUT[0], 0 if node.has_responded else node.penalty)
        try:
            await self.connect(0, timeout, node)
        except Error:
            self._avoid(node, is_silent=True)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.remove)
        return task

    def _retire(self, node: Node) -> None:
        if node.connection:
            self._spawn(node.connection.drain())
            node.connection = None

    async def connect(self, partition: int, timeout: float, node: Node | None = None) -> Node:
        """Returns a connected node, the leader if it is known. Raises only `NotApplied`.

        Connecting is a step of its own because a write that fails on a connection has an unknown
        outcome, while one that found no connection was certainly not applied.
        """
        # A NAT or a balancer that has lost one connection has usually lost the idle ones too.
        if any(it.connection and it.connection.is_silent() for it in self._nodes.values()):
            self._retired_at = time.monotonic()
            for it in self._nodes.values():
                self._retire(it)
        self._look_ahead()
        takes_any = node is None
        node = node or self._find(partition)
        if not node.is_connected():
            await node.name.wait()  # Outside the lock, which `close` needs.
        resolved_at, limit = node.name.resolved_at, asyncio.timeout(timeout)
        guard = self._failover.guard(node, partition, limit) if takes_any else nullcontext()
        try:
            with self.observe(node), guard:
                async with limit, node.connecting:
                    if self.closed:
                        raise Error("the client is closed", "CLOSED")
                    if not node.is_connected():
                        await self._reconnect(node, timeout)
        except Error as error:
            if error.transient and (problem := node.name.problem()):
                error.message += f"; {problem}"
                error._cause += f"; {problem}"
            failure = NotApplied._from(error)
            # Only the first connection fails fast on TLS: later, a certificate may be in renewal.
            advice = [it for text, it in _TLS_FAILURES.items() if text in error.message]
            if advice and not self.id:
                failure = NotApplied(f"{advice[0]} ({error.message})", "TLS_REFUSED")
            node.refusal = failure.reason
            # Calls have to try this node too, or a silent one would keep the news from them.
            node.has_responded |= failure.reason == "HISTORY_FORKED"
            if failure.reason in ("TLS_REFUSED", "WRONG_CLUSTER"):
                failure.transient = any(it.refusal != node.refusal for it in self._nodes.values())
            # The node may have moved, so this is final only once its name has been resolved again.
            if failure.reason in ("WRONG_CLUSTER", "HISTORY_FORKED"):
                node.foreign_since = min(node.foreign_since, time.monotonic())
                if resolved_at < node.foreign_since:
                    node.refusal, failure.transient = "", True
            raise failure from None
        node.refusal, node.foreign_since = "", math.inf
        node.has_responded = node.is_reachable = True
        if takes_any and (leader_id := self._first_leaders.pop(partition, 0)) not in (0, node.id):
            await self._prefer(partition, leader_id)
            return await self.connect(partition, timeout)
        return node

    async def _prefer(self, partition: int, leader_id: int) -> None:
        """Gives the leader a moment to connect, since a follower may be unable to reach it."""
        leader = self._nodes.get(self._addresses.get(leader_id, ""))
        if leader and leader.avoided_until <= time.monotonic():
            self._preferred.setdefault(partition, leader)
            if connecting := self._explore([leader]):
                await asyncio.wait(connecting, timeout=limits.WATCH_AFTER)

    async def _reconnect(self, node: Node, timeout: float) -> None:
        self._retire(node)
        connection = Connection(self.config, node.address, node.name)
        # With the id, a cluster that was restored from this one says so.
        known = {_ID_HEADER: self.id} if self.id else {}
        try:
            status = await connection.status(known | _RECEIPTS)
            if not self.id and status.cluster_id and not _has_peers(status):
                others = (it for it in self._nodes.values() if it is not node)
                asked = (self._adopt_if_grown(it, status.cluster_name) for it in others)
                with suppress(TimeoutError):
                    async with asyncio.timeout(min(timeout, limits.ATTEMPT_TIMEOUT[0]) / 2):
                        await asyncio.gather(*asked)
            self._learn(node, status)
        except BaseException:
            await connection.aclose()
            raise
        connection.headers[_ID_HEADER] = self.id
        node.connection = connection

    async def _adopt_if_grown(self, node: Node, name: str) -> None:
        """Adopts the node's cluster, if it has this name and several members.

        A single node of that name is then most likely its first node, which has lost its disk.
        """
        with suppress(Error, grpc.aio.AioRpcError):
            await node.name.wait()
            async with aclosing(Connection(self.config, node.address, node.name)) as spare:
                status = await spare.status()
            if status.cluster_name == name and _has_peers(status):
                self.id = self.id or status.cluster_id

    @asynccontextmanager
    async def limit(
        self, node: Node, limit: asyncio.Timeout, size: int, connection: Connection | None = None
    ) -> AsyncIterator[float]:
        """Limits an attempt whose request has `size` bytes. Yields the longest time it can take.

        With a `connection`, a ping goes ahead of the request, to tell a dead one from a slow one.
        """
        timeout = (limit.when() or 0) - asyncio.get_running_loop().time()
        async with limit:
            if size < limits.LARGE_REQUEST_BYTES and self._slow_until <= time.monotonic():
                yield timeout
                return
            ping = connection and connection.ping()
            probing = asyncio.create_task(self._probe(node, limit, timeout, ping))
            try:
                yield limits.CALL_TIMEOUT
            finally:
                probing.cancel()
                if ping:
                    ping.cancel()

    async def _probe(self, node: Node, limit: asyncio.Timeout, timeout: float, ping: Any) -> None:
        """Extends `limit` while the node responds, on a connection that has no queue."""
        await asyncio.sleep(timeout / 2)
        if ping:
            await ping.code()
        with suppress(Error, grpc.aio.AioRpcError):
            async with aclosing(Connection(self.config, node.address, node.name)) as spare:
                while await spare.status() and not limit.expired():
                    limit.reschedule(asyncio.get_running_loop().time() + timeout)
                    self._slow_until = time.monotonic() + limits.SLOW_NETWORK_MEMORY
                    await asyncio.sleep(timeout / 2)

    def _learn(self, node: Node, status: admin.GetStatusResponse) -> None:
        if not status.cluster_id:
            raise Error(f"{node.address} has not joined a cluster", "STARTING", transient=True)
        # The cluster is chosen once, so that a wrong endpoint never gets a write.
        self.id = self.id or status.cluster_id
        if status.cluster_id != self.id:
            message = f"{node.address} belongs to cluster {status.cluster_id}, not {self.id}"
            raise Error(message, "WRONG_CLUSTER", transient=True)
        node.id, node.has_led, node.level_max = status.node_id, set(), status.feature_level_max
        node.avoided_until = min(node.avoided_until, node.turn)  # It is back, and may lead again.
        note_report(node, status.partitions)
        if self.config.follow_leader and not self.total:
            self._first_leaders = {it.partition: it.leader_id for it in status.partitions}
        self._learn_layout(status)

    def _learn_layout(self, status: admin.GetStatusResponse) -> None:
        self.original = status.partition_count
        for pool in status.pools:
            first = pool.first_partition
            self.pools[pool.name] = range(first, first + pool.partition_count)
        self.total = max([self.original, *(it.stop for it in self.pools.values())])
        self._level = max([self._level, *(it.feature_level for it in status.partitions)])
        self._is_placed |= status.placement_replicas > 0
        for partition in status.partitions[:1]:
            self._addresses = {it.node_id: it.client_address for it in partition.members}
            for address in self._addresses.values():
                self._discover(address)

    def _discover(self, address: str) -> Node | None:
        has_room = len(self._nodes) < len(self.config.endpoints) + limits.DISCOVERED_NODES
        is_new = address and address not in self._nodes
        if is_new and has_room and self.config.follow_leader and self.config.allows(address):
            self._nodes[address] = self._new_node(address)
            self._look_ahead()
        return self._nodes.get(address)

    async def send(
        self,
        node: Node,
        partition: int,
        method: str,
        request: Message,
        response: type[M],
        timeout: float,
    ) -> M:
        """Makes one attempt at the node that `connect` has just returned."""
        connection, limit = node.connection, asyncio.timeout(timeout)
        assert connection
        # For the other services, only the node knows which partitions a request needs.
        needed = partition if method.startswith("EventService/") else None
        with self.observe(node, connection), self._failover.guard(node, needed, limit):
            async with self.limit(node, limit, request.ByteSize(), connection) as longest:
                call = connection.call(method, request, response, timeout=longest)
                result: M = await call
            self.note_success(node, partition, await call.initial_metadata())
        return result

    def note_success(self, node: Node, partition: int, headers: Iterable[Any]) -> None:
        leader = self._discover(dict(tuple(headers)).get("huntlog-leader", ""))
        if leader is None or leader.avoided_until > time.monotonic():
            leader = node
        self._preferred[partition] = leader
        node.penalty = 0.0

    @contextmanager
    def observe(self, node: Node, connection: Connection | None = None) -> Iterator[None]:
        """Turns each way in which a call can fail into an `Error`, and avoids a failing node."""
        started = time.monotonic()
        if connection:
            connection.waiting_since = connection.waiting_since or started
        try:
            yield
            if connection:
                connection.waiting_since = None
            return
        except Error as raised:
            error = raised
        except grpc.aio.AioRpcError as status:
            error = from_status(node.address, status)
            if status.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
                error.reason = "DEADLINE"
            # The library names only partitions that a node has reported, so this one lags.
            error.transient |= error.reason == "UNKNOWN_PARTITION"
            if status.code() == grpc.StatusCode.UNIMPLEMENTED:
                error = Error(f"{node.address} lacks this call: {UPGRADE_ADVICE}", "FEATURE_LEVEL")
            # With a field, the node is the right one, and the cursor is of another cluster.
            if error.reason == "WRONG_CLUSTER" and "field" in error.metadata:
                error.transient = False
        except TimeoutError:
            error = Error(f"{node.address} did not respond in time", "DEADLINE", transient=True)
        except asyncio.CancelledError:
            # gRPC also raises this, in a task that nobody cancelled, if a channel is closed.
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            raise Error(f"the call to {node.address} was aborted", transient=True) from None
        if connection and _PROGRESS in error.metadata:
            # Only this node can continue its replay.
            connection.waiting_since, self._preferred[0] = None, node
            raise error from None
        if connection and error.reason == "DEADLINE":
            connection.waiting_since = -math.inf
            # One connection may have died. If its replacement is silent too, the link is slow.
            is_replacement = connection.opened_at >= self._retired_at
            if is_replacement and started < self._retired_at + limits.STREAM_SILENCE:
                self._slow_until = time.monotonic() + limits.SLOW_NETWORK_MEMORY
        elif connection:
            connection.waiting_since = None
        # The address may be a balancer's, where only a new connection reaches another node.
        is_old = connection and connection.opened_at + limits.BACKOFF[1] <= time.monotonic()
        redials = is_old and error.reason in ("DRAINING", "STARTING")
        if (redials or error.reason == "WRONG_CLUSTER") and connection is node.connection:
            self._retire(node)
        if error.transient and error.reason not in ("OVERLOADED", "QUOTA"):
            self._avoid(node, is_silent=error.reason in ("", "DEADLINE", "WRONG_CLUSTER"))
        raise error from None

    def _avoid(self, node: Node, is_silent: bool) -> None:
        self._preferred = {key: it for key, it in self._preferred.items() if it is not node}
        node.turn = now = time.monotonic()
        if is_silent:
            node.is_reachable = False
            shortest, longest = limits.AVOID_SILENT
            growth = 2 if node.avoided_until <= now else 1  # Calls that fail together count once.
            node.penalty = min(max(growth * node.penalty, shortest), longest)
            node.turn, node.avoided_until = now + shortest, now + node.penalty

    async def close(self) -> None:
        self.closed = True
        if self._polling:
            self._polling.cancel()
        await asyncio.sleep(0)  # A task that is cancelled before its start does not clean up.
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for node in list(self._nodes.values()):
            async with node.connecting:
                if connection := node.connection:
                    node.connection = None
                    await connection.aclose()
