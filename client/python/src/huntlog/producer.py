"""The producer: validation, routing to the partitions' sessions, and the bounded buffer."""

import asyncio
import atexit
import functools
import multiprocessing.util
import os
import time
import uuid
import weakref
from collections import Counter
from collections.abc import Iterable, Sequence
from concurrent.futures import Future
from typing import Any, Self

from . import _limits as limits
from . import _loop
from ._cluster import Cluster
from ._exit import fail_process
from ._session import Append, Owner, Session
from .errors import NotApplied
from .events import Outcome
from .v1.event_pb2 import Event
from .v1.event_service_pb2 import Batch, ExpectedRevision

_producers: weakref.WeakSet["AsyncProducer"] = weakref.WeakSet()
# The producers with a failure that no flush has raised. They must live until one does.
_failed: set["AsyncProducer"] = set()


def build_batch(
    events: Sequence[Event], expect: Iterable[ExpectedRevision], atomic: bool | None
) -> Batch:
    if not all(isinstance(event, Event) for event in events):
        raise TypeError("each argument must be an Event; pass a list as *events")
    batch = Batch(events=events, expected_revisions=expect)
    if atomic is not None:
        batch.atomic = atomic
    return batch


async def prepare(
    cluster: Cluster, batch: Batch, timeout: float, deadline: float | None = None
) -> tuple[int, Append]:
    """Checks a batch, and finds its partition."""
    hunts = {event.hunt for event in batch.events}
    hunts.update(it.hunt for it in batch.expected_revisions)
    hunts.update(it.hunt for it in batch.acks)
    append = Append(batch, hunts, batch.ByteSize(), timeout, deadline or time.monotonic() + timeout)
    if not 0 < len(batch.events) <= limits.BATCH_EVENTS or append.size > limits.BATCH_BYTES:
        limit = f"1 to {limits.BATCH_EVENTS} events and at most {limits.BATCH_BYTES} bytes"
        message = f"a batch has {limit}, not {len(batch.events)} and {append.size}"
        raise NotApplied(message, "INVALID")
    partition = await append.locate(cluster)
    if cluster.may_have_older_nodes():
        await _check_nodes_understand(cluster, batch)
    return partition, append


async def _check_nodes_understand(cluster: Cluster, batch: Batch) -> None:
    is_guarded = len(batch.events) > 1 and bool(batch.expected_revisions)
    if not batch.acks and (batch.atomic if batch.HasField("atomic") else is_guarded):
        await cluster.check_nodes_understand("that the batch is atomic", limits.LEVEL)
    elif any(event.player_registered.visible for event in batch.events):
        await cluster.check_nodes_understand("a registration's `visible`", limits.LEVEL)
    elif any(event.metadata for event in batch.events):
        await cluster.check_nodes_understand("an event's metadata", limits.LEVEL_OF_METADATA)


class AsyncProducer:
    """Appends events exactly once. Share one among all tasks and threads of a process."""

    def __init__(self, cluster: Cluster, session: str | None, prefix: str) -> None:
        name = prefix + "python-" + 32 * "0" if session is None else session
        if not 0 < len(name.encode()) <= limits.NAME_BYTES:
            raise ValueError(f"a session's name has 1 to {limits.NAME_BYTES} bytes, not {name!r}")
        self._cluster = cluster
        self._prefix = prefix
        self._owner = Owner(session or "")
        self._pid = os.getpid() if session else None
        self._sessions: dict[int, Session] = {}
        self._unresolved: set[Future[list[Outcome]]] = set()
        self._buffered_bytes = 0
        # The unresolved appends of each hunt that names a pool, but was sent to an original
        # partition. If the pool appears, they are moved, and later ones must not overtake them.
        self._movable: Counter[str] = Counter()
        self._admission = asyncio.Lock()
        self._freed = asyncio.Event()
        self._unreported: BaseException | None = None
        self._is_closed = False

    @_loop.threadsafe
    async def append(
        self,
        *events: Event,
        expect: Iterable[ExpectedRevision] = (),
        atomic: bool | None = None,
        timeout: float | None = None,
    ) -> list[Outcome]:
        """Appends events of one partition as one batch, and returns the outcome of each.

        If the rules reject an event of an `atomic` batch, none is applied, and `BatchRejected` is
        raised. Several events with `expect` are atomic by default.

        Raises `NotApplied` or `OutcomeUnknown`. A cancelled call may still be applied.
        """
        append = await self._enqueue(build_batch(events, expect, atomic), timeout)
        future = append.future
        try:
            return await asyncio.wrap_future(future)
        except asyncio.CancelledError:
            self._watch(append, future)
            raise

    async def submit(
        self,
        *events: Event,
        expect: Iterable[ExpectedRevision] = (),
        atomic: bool | None = None,
        timeout: float | None = None,
    ) -> asyncio.Future[list[Outcome]]:
        """Like `append`, but returns a future as soon as the buffer has taken the events."""
        return await self._submit_from(asyncio.get_running_loop(), events, expect, atomic, timeout)

    @_loop.threadsafe
    async def flush(self) -> None:
        """Waits for all appends so far. Raises the first failure of a `submit` since last time."""
        await _wait(self._unresolved)
        error, self._unreported = self._unreported, None
        _failed.discard(self)
        if error:
            raise error

    async def close(self) -> None:
        """Flushes, and then stops resending batches whose outcome is still unknown."""
        self._is_closed = True
        if _loop.is_started():
            await self._close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @_loop.threadsafe
    async def _close(self) -> None:
        try:
            await self.flush()
        finally:
            for session in self._sessions.values():
                session.close()

    @_loop.threadsafe
    async def _submit(
        self,
        events: Sequence[Event],
        expect: Iterable[ExpectedRevision],
        atomic: bool | None,
        timeout: float | None,
    ) -> Future[list[Outcome]]:
        append = await self._enqueue(build_batch(events, expect, atomic), timeout)
        self._watch(append, append.future)
        return append.future

    @_loop.threadsafe
    async def _submit_from(
        self, loop: asyncio.AbstractEventLoop, *arguments: Any
    ) -> asyncio.Future[list[Outcome]]:
        # Wrapped on the I/O thread, the result does not queue behind the application's callbacks.
        return asyncio.wrap_future(await self._submit(*arguments), loop=loop)

    async def _enqueue(self, batch: Batch, timeout: float | None) -> Append:
        if self._pid not in (None, os.getpid()):
            message = "forked processes would fence each other in one session; name it after fork"
            raise NotApplied(message, "FORKED")
        timeout = self._cluster.timeout_or(timeout)
        deadline = time.monotonic() + timeout

        # The lock is fair and covers the lookup of a new hunt, so that calls keep their order.
        try:
            async with asyncio.timeout(timeout) as limit, self._admission:
                limit.reschedule(None)  # The lookup has a better error for its own timeout.
                partition, append = await prepare(self._cluster, batch, timeout, deadline)
                size = append.size + limits.APPEND_OVERHEAD_BYTES
                is_pooled, named = partition >= self._cluster.original, append.pool_hunts
                while self._buffered_bytes + size > limits.BUFFER_BYTES or (
                    is_pooled and not self._movable.keys().isdisjoint(named)
                ):
                    self._freed.clear()
                    await asyncio.wait_for(self._freed.wait(), deadline - time.monotonic())
        except TimeoutError:
            message = f"the buffer stayed full, or earlier calls found no node, for {timeout:g} s"
            raise NotApplied(message, "DEADLINE", transient=True) from None
        if self._is_closed or self._cluster.closed:
            raise NotApplied("the producer or its client is closed", "CLOSED")

        # The name is drawn only now, so that each process of a forking server gets its own.
        self._owner.name = self._owner.name or f"{self._prefix}python-{uuid.uuid4().hex}"
        self._session_in(partition).add(append)
        self._buffered_bytes += size
        movable = set() if is_pooled else named
        self._movable.update(movable)
        self._unresolved.add(append.future)
        append.future.add_done_callback(lambda future: self._release(future, size, movable))
        return append

    def _session_in(self, partition: int) -> Session:
        if partition not in self._sessions:
            session = Session(self._cluster, partition, self._owner, self._session_in)
            self._sessions[partition] = session
            _producers.add(self)
            _flush_at_exit_of_child()
        return self._sessions[partition]

    def _release(self, future: Future[list[Outcome]], size: int, movable: set[str]) -> None:
        self._buffered_bytes -= size
        if movable:
            self._movable -= Counter(movable)
        self._freed.set()
        self._unresolved.remove(future)

    def _watch(self, append: Append, future: Future[list[Outcome]]) -> None:
        """Logs a failure for which no caller waits, and keeps the first one for `flush`."""
        report = append.reporter()

        def note(done: Future[list[Outcome]]) -> None:
            report(done)
            self._unreported = self._unreported or done.exception()
            if self._unreported:
                _failed.add(self)

        future.add_done_callback(note)


async def _wait(futures: Iterable[Future[list[Outcome]]]) -> None:
    await asyncio.gather(*map(asyncio.wrap_future, list(futures)), return_exceptions=True)


async def close_all(cluster: Cluster | None) -> None:
    """Closes the producers of one client, or of all. Raises the first failure."""
    closing = [it.close() for it in list(_producers) if cluster in (None, it._cluster)]
    for error in await asyncio.gather(*closing, return_exceptions=True):
        if error:
            raise error


@atexit.register
def _flush_at_exit() -> None:
    # The I/O thread is a daemon, so buffered events would be dropped without a word.
    try:
        if _loop.is_started():
            _loop.run_with_callbacks(lambda: close_all(None))
    except BaseException:
        fail_process()
        raise


@functools.cache
def _flush_at_exit_of_child() -> None:
    # A process that multiprocessing has forked skips `atexit`, and runs only these finalizers.
    if multiprocessing.parent_process():
        multiprocessing.util.Finalize(None, _flush_at_exit, exitpriority=0)
