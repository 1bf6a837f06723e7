"""Reads and subscriptions, which continue on another node without a gap or a repetition."""

import asyncio
import time
import warnings
import weakref
from collections import deque
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from typing import Self, TypeVar

from . import _limits as limits
from . import _loop
from ._cluster import Cluster
from ._stream import Stream
from .errors import Error, InvalidSelection
from .v1 import event_service_pb2 as pb
from .v1.event_pb2 import CommittedEvent

T = TypeVar("T")
Names = str | Iterable[str]
_Page = pb.ReadAllResponse | pb.SubscribeAllResponse
_Request = pb.ReadAllRequest | pb.SubscribeAllRequest


def selection(argument: str, values: Iterable[T] | None) -> list[T]:
    """Refuses an empty selection, which the API would take as "all"."""
    listed = [] if values is None else list(values)
    if values is not None and not listed:
        raise ValueError(f"`{argument}` is empty; to select all, pass None")
    return listed


def build_filter(
    hunts: Names | None,
    players: Names | None,
    kinds: Names | None,
    effects: Names | None,
    custom_types: Names | None,
) -> pb.Filter:
    def listed(argument: str, names: Names | None) -> list[str]:
        return selection(argument, [names] if names and isinstance(names, str) else names)

    return pb.Filter(
        hunts=listed("hunts", hunts),
        players=listed("players", players),
        types=[f"EVENT_TYPE_{kind.upper()}" for kind in listed("kinds", kinds)],
        effects=[f"EFFECT_TYPE_{effect.upper()}" for effect in listed("effects", effects)],
        custom_types=listed("custom_types", custom_types),
    )


class _Source:
    """The pages of a request. After a failure, it resends the request with the last cursor."""

    def __init__(self, cluster: Cluster, request: _Request) -> None:
        self._cluster, self._request = cluster, request
        self._stream: Stream[pb.ReadAllResponse] | Stream[pb.SubscribeAllResponse] | None = None
        self._partition = 0
        # The time since which every page has lacked a partition.
        self._delayed_since: float | None = None
        self.is_done = False
        self.fetching: asyncio.Task[_Page] | None = None

    def fetch(self) -> asyncio.Task[_Page]:
        # The task outlives a cancelled caller, so its page is not lost.
        if not self.fetching:
            # The client's timeout is for finding another node, once this one has fallen silent.
            timeout = limits.STREAM_SILENCE + self._cluster.timeout
            retrying = self._cluster.retry(self._partition, self._attempt, timeout)
            self.fetching = asyncio.create_task(retrying)
        return self.fetching

    def close(self) -> None:
        if self.fetching and not self.fetching.cancel() and not self.fetching.cancelled():
            self.fetching.exception()  # Nobody needs it any more, so asyncio need not log it.
        if self._stream:
            self._stream.cancel()

    async def prefer_home(self) -> None:
        """Tries the nodes of the filter's first hunt first, which need not relay it."""
        if self._request.filter.hunts:
            self._partition = await self._cluster.prefer_home_of(self._request.filter.hunts[0])

    async def _attempt(self, timeout: float) -> _Page:
        stream, self._stream = self._stream or await self._open(timeout), None
        is_read = isinstance(self._request, pb.ReadAllRequest)
        try:
            due_in = 0 if is_read else limits.PROGRESS_INTERVAL
            page = await stream.read(max(timeout, limits.STREAM_SILENCE), due_in=due_in)
            if page is None:
                raise Error("the node has ended the stream", transient=True)
        except BaseException as error:
            stream.cancel()
            if isinstance(error, Error) and self._is_delayed_too_long():
                self._delayed_since, error.transient = None, False
            raise
        self._stream = stream
        self._note(page)
        return page

    def _is_delayed_too_long(self) -> bool:
        since = self._delayed_since
        return since is not None and time.monotonic() > since + self._cluster.timeout

    def _note(self, page: _Page) -> None:
        self._request.start = page.cursor
        if isinstance(page, pb.SubscribeAllResponse):
            since = self._delayed_since or time.monotonic()
            self._delayed_since = since if page.delayed else None
        elif isinstance(self._request, pb.ReadAllRequest):
            wanted = self._request.max_events
            self.is_done = page.at_end or 0 < wanted <= len(page.events)
            self._request.max_events = max(wanted - len(page.events), 0)

    async def _open(
        self, timeout: float
    ) -> Stream[pb.ReadAllResponse] | Stream[pb.SubscribeAllResponse]:
        node = await self._cluster.connect(self._partition, timeout)
        at = self._cluster, node, self._partition
        if isinstance(self._request, pb.ReadAllRequest):
            return Stream(*at, "EventService/ReadAll", pb.ReadAllResponse, self._request)
        return Stream(*at, "EventService/SubscribeAll", pb.SubscribeAllResponse, self._request)


class AsyncReader:
    """An iterator over committed events, in order within each partition, for one consumer.

    After an `Error` or a cancellation, iterating again continues where it stopped.
    """

    def __init__(self, cluster: Cluster, request: _Request) -> None:
        self._source = _Source(cluster, request)
        # For each partition of a read: the end of its log, and the possible age of a stale read.
        self.end_offsets: dict[int, int] = {}
        self.staleness: dict[int, pb.Staleness] = {}
        self._revision: int | None = None
        # The last page, and those of its events that have not been returned.
        self._page: _Page = pb.ReadAllResponse()
        self._events: deque[CommittedEvent] = deque()
        # The cursor before the page, and the offset of the last event returned from the page.
        self._cursor_before = request.start
        self._offset: int | None = None
        self._close = weakref.finalize(self, _close_source, self._source)

    @classmethod
    async def _open(cls, cluster: Cluster, start: str, request: _Request) -> Self:
        if not start:
            raise ValueError('start must be a cursor or a word such as "beginning", not ""')
        request.start = "latest" if start == "end" else start
        reader = cls(cluster, request)
        # The first page fixes where "end" is, and reveals a refusal now instead of later.
        try:
            await reader._source.prefer_home()
            await reader._fill()
        except BaseException as error:
            reader.close()
            if isinstance(error, Error) and error.reason == "INVALID":
                raise InvalidSelection._from(error) from None
            raise
        return reader

    @property
    def cursor(self) -> str:
        """The position after the last event returned, as opaque text. Pass it as `start`."""
        if not self._events:
            return self._page.cursor
        if self._offset is None:
            return self._cursor_before
        pattern = self._page.event_cursor
        return f"{pattern.head}{self._offset + 1}{pattern.tail}"

    cursor_with_cluster_id = cursor

    @property
    def revision(self) -> int:
        """The revision of the only hunt of a read, once all of its events have been returned.

        An append that expects it has missed no event. It is 0 if the hunt does not exist.
        """
        if self._revision is None or self._events:
            raise ValueError("only a read of one hunt has a revision, at the end of the log")
        return self._revision

    def close(self) -> None:
        """Ends the iteration, also one that another thread or task is waiting in."""
        self._close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> CommittedEvent:
        while (event := self._pop()) is None:
            if not await self._fill():
                raise StopAsyncIteration
        return event

    async def pages(self) -> AsyncIterator[list[CommittedEvent]]:
        """Yields lists of events, and an empty one every second while nothing matches.

        `cursor` moves on after each, so a stored cursor does not fall behind retention.
        """
        while await self._fill():
            yield self._pop_all()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def _pop(self) -> CommittedEvent | None:
        """Runs on the caller's thread, so that only a page costs a thread switch."""
        if not (self._events and self._close.alive):
            return None
        event = self._events.popleft()
        self._offset = event.offset
        return event

    def _pop_all(self) -> list[CommittedEvent]:
        return list(iter(self._pop, None))

    @_loop.threadsafe
    async def _fill(self) -> bool:
        """Takes the next page, unless the last has events left. Returns False at the end."""
        source = self._source
        if not self._close.alive or self._events:
            return self._close.alive
        if source.is_done and not source.fetching:
            return False
        fetch = source.fetch()
        await asyncio.wait([fetch])
        source.fetching = None
        if self._close.alive:
            self._take(fetch.result())
        return self._close.alive

    def _take(self, page: _Page) -> None:
        self._cursor_before = self._page.cursor or self._cursor_before
        self._page, self._offset = page, None
        self._events.extend(page.events)
        for it in page.skipped:
            which = (
                "a node that was not reached may have"
                if it.older_elsewhere
                else "retention has deleted"
            )
            why = f"{which} the events before offset {it.to_offset}"
            message = f"huntlog: skipping the start of partition {it.partition}: {why}"
            warnings.warn(message, stacklevel=1)
        if isinstance(page, pb.ReadAllResponse):
            self._revision = page.revision if page.HasField("revision") else None
            if page.end_offset:
                self.end_offsets[page.partition] = page.end_offset
            if page.HasField("staleness"):
                self.staleness[page.partition] = page.staleness


def _close_source(source: _Source) -> None:
    with suppress(Error):  # A forked child leaves its parent's streams alone.
        _loop.get().call_soon_threadsafe(source.close)
