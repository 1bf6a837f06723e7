"""A session in one partition. On the client's side, exactly-once depends on this module alone.

- One batch is in flight. The appends that arrive meanwhile are combined into the next one.
- Once an attempt has an unknown outcome, the batch is resent unchanged until the cluster decides
  it, whether or not its callers still wait. Later refusals do not make it `NotApplied`.
- If that cannot go on, the batch fails as `OutcomeUnknown` and is never sent again. The session
  is then reopened: the new epoch fences any copy that is still in the network.
- Only a batch whose every attempt was refused can be split, numbered anew, or moved to the
  partition of a new pool.
"""

import asyncio
import logging
import os
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field

from . import _limits as limits
from ._cluster import Backoff, Cluster, pool_named_by
from ._loop import SharedFuture
from ._node import Node
from .errors import Error, NotApplied, OutcomeUnknown, from_rejection, not_applied, timed_out
from .events import Outcome
from .v1 import event_service_pb2 as pb

log = logging.getLogger("huntlog")

# These refusals are the batch's recorded result: they use up its sequence, and they hold for
# all of its attempts.
_DECIDED = ("REVISION_MISMATCH", "BATCH_REJECTED", "NOT_HERE", "ACK_STALE")
# These stop the producer. With one batch in flight, a gap means that the cluster has lost batches
# that it had acknowledged, and to go on would hide that.
_FATAL = ("FENCED", "SEQUENCE_GAP", "HISTORY_FORKED")


def _new_future() -> Future[list[Outcome]]:
    future: Future[list[Outcome]] = SharedFuture()
    future.set_running_or_notify_cancel()  # A caller that gives up cannot cancel the write.
    return future


def is_conditional(batch: pb.Batch) -> bool:
    return bool(batch.expected_revisions) or batch.HasField("atomic")


@dataclass
class Owner:
    """The state that a producer's sessions share."""

    name: str
    # The error that has stopped the producer in all partitions.
    fatal: Error | None = None


@dataclass(eq=False)
class Append:
    """The events of one call, which stay together."""

    batch: pb.Batch
    hunts: set[str]
    size: int
    timeout: float
    deadline: float
    future: Future[list[Outcome]] = field(default_factory=_new_future)
    timer: asyncio.TimerHandle | None = None
    is_expired: bool = False
    may_be_applied: bool = False
    # Set when its partition has refused it, because a pool has taken over the id of a hunt.
    is_astray: bool = False

    @property
    def pool_hunts(self) -> set[str]:
        """Its hunts whose ids have the form of a pool's."""
        return set(filter(pool_named_by, self.hunts))

    async def locate(self, cluster: Cluster, is_stale: bool = False) -> int:
        """Returns its partition, after asking for new pools if `is_stale`."""
        try:
            if is_stale:
                await cluster.refresh(self.deadline - time.monotonic())
            homes = {
                await cluster.locate(it, self.deadline - time.monotonic()): it for it in self.hunts
            }
        except Error as error:
            raise NotApplied._from(error) from None
        if len(homes) == 1:
            return next(iter(homes))
        if self.pool_hunts and not is_stale:
            return await self.locate(cluster, is_stale=True)
        places = ", ".join(f"{hunt!r} is in {partition}" for partition, hunt in homes.items())
        raise NotApplied(f"a batch must stay in one partition, but {places}", "SPANS_PARTITIONS")

    def reporter(self) -> Callable[[Future[list[Outcome]]], None]:
        """Returns a callback that logs a failure for which no caller may be waiting."""
        # A callback that refers to `self` forms a cycle, which keeps the batch until a collection.
        count, hunts = len(self.batch.events), self.hunts

        def report(future: Future[list[Outcome]]) -> None:
            if error := future.exception():
                message = "an append of %d events for %r has failed (%s): %s"
                log.warning(message, count, min(hunts), type(error).__name__, error)

        return report

    def resolve(self, result: list[Outcome] | Error) -> None:
        if self.timer:
            self.timer.cancel()
        if isinstance(result, Error):
            convert = OutcomeUnknown._from if self.may_be_applied else not_applied
            self.future.set_exception(convert(result))
        else:
            self.future.set_result(result)


class Session:
    def __init__(
        self,
        cluster: Cluster,
        partition: int,
        owner: Owner,
        session_in: Callable[[int], "Session"] | None = None,
    ) -> None:
        """`session_in` returns the owner's session in another partition."""
        self._session_in = session_in
        self.owner = owner
        self._cluster = cluster
        self._partition = partition
        self._queue: deque[Append] = deque()
        self._task: asyncio.Task[None] | None = None
        self._epoch = 0
        self._last_sequence = 0
        # Set while the session has to be opened. Retries of one opening share the nonce.
        self._nonce: bytes | None = os.urandom(16)
        self._combine_max = limits.BATCH_EVENTS
        self._last_error: Error | None = None

    def add(self, append: Append) -> None:
        delay = append.deadline - time.monotonic()
        append.timer = asyncio.get_running_loop().call_later(delay, self._expire, append)
        self._queue.append(append)
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run())

    def close(self) -> None:
        if self._task:
            self._task.cancel()
        self._resolve_all(Error("the producer was closed before a node responded", "CLOSED"))

    def _expire(self, append: Append) -> None:
        append.is_expired = True
        cause = timed_out(append.timeout, self._last_error)
        if append.may_be_applied:
            error, future = OutcomeUnknown._from(cause), append.future
            error.pending = append.future = _new_future()
            append.future.add_done_callback(append.reporter())
            future.set_exception(error)
        else:
            self._queue.remove(append)
            append.resolve(cause)

    def _resolve_all(self, error: Error) -> None:
        while self._queue:
            self._queue.popleft().resolve(error)

    async def _run(self) -> None:
        backoff = Backoff()
        while self._queue:
            try:
                node = await self._cluster.connect(self._partition, backoff.timeout)
                if self.owner.fatal:
                    # Opening the session in another partition would fence the producer's successor.
                    raise Error._from(self.owner.fatal)
                if self._nonce:
                    await self._open(node, backoff.timeout)
                elif self._queue and self._belongs_elsewhere(self._queue[0]):
                    await self._reroute(self._queue[0])
                elif self._queue:
                    await self._send_next(node, backoff)
                    backoff, self._last_error = Backoff(), None
            except Error as error:
                if error.transient:
                    self._last_error = error
                    await backoff.wait(error)
                else:
                    if error.reason in _FATAL:
                        self.owner.fatal = error
                    self._resolve_all(error)
            except Exception as error:
                # The batch in flight must not be combined anew, even after a bug.
                self._nonce = os.urandom(16)
                self._resolve_all(Error(f"the session has failed: {error!r}"))

    def _belongs_elsewhere(self, append: Append) -> bool:
        pools, is_original = self._cluster.pools, self._partition < self._cluster.original
        if pools and is_original and any(pool_named_by(it) in pools for it in append.hunts):
            return True
        return append.is_astray

    async def _reroute(self, append: Append) -> None:
        """Moves the first append to its pool. Later ones wait, so a hunt's keep their order."""
        home: int | Error
        try:
            home = await append.locate(self._cluster, is_stale=append.is_astray)
        except Error as error:
            home = error
        if not self._queue or self._queue[0] is not append:
            return  # It has expired meanwhile.
        append.is_astray = False
        if isinstance(home, Error):
            self._queue.popleft().resolve(home)
        elif home == self._partition or not self._session_in:
            raise Error("the hunt's pool is still being added", "POOL_PENDING", transient=True)
        else:
            assert append.timer
            append.timer.cancel()
            self._session_in(home).add(self._queue.popleft())

    async def _open(self, node: Node, timeout: float) -> None:
        request = pb.OpenSessionRequest(
            partition=self._partition, session=self.owner.name, nonce=self._nonce, epoch=self._epoch
        )
        method, response = "EventService/OpenSession", pb.OpenSessionResponse
        opened = await self._cluster.send(node, self._partition, method, request, response, timeout)
        if not opened.fresh and opened.last_sequence < self._last_sequence:
            lost = f"{opened.last_sequence + 1} to {self._last_sequence}"
            raise Error(f"the cluster has lost the acknowledged batches {lost}", "SEQUENCE_GAP")
        self._epoch, self._last_sequence, self._nonce = opened.epoch, opened.last_sequence, None

    def _combine(self) -> tuple[list[Append], pb.AppendRequest]:
        """Returns the first appends of the queue that fit into a batch, and their request."""
        appends: list[Append] = []
        request = pb.AppendRequest(partition=self._partition)
        batch, size = request.batch, 0
        for append in self._queue:
            size += append.size
            if appends and (
                len(appends) >= self._combine_max
                or size > limits.COMBINED_BYTES
                or len(batch.events) + len(append.batch.events) > limits.BATCH_EVENTS
                or len(batch.acks) + len(append.batch.acks) > limits.BATCH_ACKS
                # A condition applies to a whole batch, and is checked before its first event.
                or is_conditional(batch)
                or is_conditional(append.batch)
            ):
                break
            batch.MergeFrom(append.batch)
            append.may_be_applied = True
            appends.append(append)
        batch.session, batch.epoch = self.owner.name, self._epoch
        batch.sequence = self._last_sequence + 1
        return appends, request

    async def _send_next(self, node: Node, backoff: Backoff) -> None:
        """Sends one batch until it is decided, or certainly not applied."""
        appends, request = self._combine()
        method, is_unknown = "EventService/Append", False
        while True:
            try:
                if is_unknown:
                    node = await self._cluster.connect(self._partition, backoff.timeout)
                response = await self._cluster.send(
                    node, self._partition, method, request, pb.AppendResponse, backoff.timeout
                )
            except Error as error:
                is_unknown |= not isinstance(error, NotApplied)
                if not (is_unknown and error.transient):
                    return self._refused(appends, error, is_unknown)
                self._last_error = error
                await backoff.wait(error)
            else:
                if response.HasField("rejection"):
                    return self._refused(appends, from_rejection(response.rejection), is_unknown)
                return self._applied(appends, response)

    def _applied(self, appends: list[Append], response: pb.AppendResponse) -> None:
        self._last_sequence += 1
        self._combine_max = min(2 * self._combine_max, limits.BATCH_EVENTS)
        # The cluster always keeps the outcomes of a session's last batch, even for a duplicate.
        outcomes = [Outcome(self._partition, it, response) for it in response.outcomes]
        is_whole = len(outcomes) == sum(len(append.batch.events) for append in appends)
        start = 0
        for append in appends:
            self._queue.popleft()
            end = start + len(append.batch.events)
            append.resolve(
                outcomes[start:end] if is_whole else Error("the response lacks outcomes")
            )
            start = end

    def _refused(self, appends: list[Append], error: Error, is_unknown: bool) -> None:
        if error.reason in _DECIDED:
            self._last_sequence += 1
            is_unknown = False
        elif is_unknown or error.reason in ("SESSION_UNKNOWN", "PAYLOAD_MISMATCH"):
            self._nonce = os.urandom(16)

        # Halving the batch finds the append at fault, and lets the others through.
        is_retried = error.transient or error.reason == "SESSION_UNKNOWN"
        if not is_retried and len(appends) > 1:
            self._combine_max, is_retried = len(appends) // 2, True
        elif error.reason == "NOT_HERE" and appends[0].pool_hunts:
            appends[0].is_astray = is_retried = True
        for append in appends:
            append.may_be_applied = is_unknown
            if is_unknown or append.is_expired or not is_retried:
                self._queue.remove(append)
                append.resolve(error)
        if error.transient or error.reason in _FATAL:
            raise error
