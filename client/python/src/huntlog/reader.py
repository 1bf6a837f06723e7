"""Reads and subscriptions, which continue on another node without a gap or a repetition."""

import asyncio
import copy
import math
import re
import warnings
import weakref
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from typing import Self, TypeVar

from . import _limits as limits
from . import _loop
from ._cluster import Cluster, pool_named_by
from ._stream import Stream
from .errors import Error
from .v1 import event_service_pb2 as pb
from .v1.event_pb2 import CommittedEvent

T = TypeVar("T")
Names = str | Iterable[str]
_Page = pb.ReadResponse | pb.SubscribeResponse
_Request = pb.ReadRequest | pb.SubscribeRequest
_SKIPS = {"beginning": ("readable",), "earliest": ("readable", "earliest")}
_PASSED_FREEZE = re.compile(r"~([0-9]+)\.([0-9]+)")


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
    """The pages of one partition. `offset` is None until a node has said where the log ends."""

    def __init__(
        self,
        cluster: Cluster,
        partition: int,
        filter: pb.Filter,
        offset: int | None,
        request: _Request,
    ) -> None:
        self._cluster, self._partition = cluster, partition
        self._filter, self._offset, self._request = filter, offset, copy.copy(request)
        self._read = self._request if isinstance(self._request, pb.ReadRequest) else None
        self._stream: Stream[pb.ReadResponse] | Stream[pb.SubscribeResponse] | None = None
        # From the last page. With them, the next node can tell whether a thaw was missed.
        self.passed_freezes: list[int] = []
        # The metadata of a refusal that may move the start, until the first page has come.
        self.skips: tuple[str, ...] = ()
        self.skipped: Error | None = None
        self.fetching: asyncio.Task[_Page | None] | None = None

    def fetch(self) -> asyncio.Task[_Page | None]:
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

    async def _attempt(self, timeout: float) -> _Page | None:
        if not self._stream and not await self._drop_moved_hunts():
            return None
        stream, self._stream = self._stream or await self._open(timeout), None
        try:
            due_in = 0 if self._read else limits.PROGRESS_INTERVAL
            page = await stream.read(max(timeout, limits.STREAM_SILENCE), due_in=due_in)
            if page is None and not self._read:
                raise Error("the node has ended the subscription", transient=True)
        except BaseException as error:
            stream.cancel()
            if isinstance(error, Error) and error.reason == "NOT_HERE":
                # A new pool has taken over the id of a hunt in the filter.
                await self._cluster.refresh()
                error.transient = True
            if isinstance(error, Error) and self.skips:
                earliest = max(int(error.metadata.get(key, "0")) for key in self.skips)
                if earliest > (self._offset or 0):
                    self._offset, self.skipped = earliest, error
                    return await self._attempt(timeout)
            raise
        self._stream, self.skips = stream, ()
        if page is not None:
            self._offset = max(self._offset or 0, page.next_offset)
            self.passed_freezes[:] = page.passed_freezes
        if self._read and self._read.last and isinstance(page, pb.ReadResponse) and page.events:
            # Another node has to continue with these events, not with the newest by then.
            self._read.last, self._read.until_offset = 0, page.end_offset
        return page

    async def _drop_moved_hunts(self) -> bool:
        """Removes the hunts of new pools from the filter. Returns False if none is left."""
        hunts = self._filter.hunts
        named = list(filter(pool_named_by, hunts))
        moved = {it for it in named if await self._cluster.locate(it) != self._partition}
        if kept := [it for it in hunts if it not in moved]:
            hunts[:] = kept
        return bool(kept) or not moved

    async def _open(self, timeout: float) -> Stream[pb.ReadResponse] | Stream[pb.SubscribeResponse]:
        partition, filter, offset = self._partition, self._filter, self._offset
        at = self._cluster, await self._cluster.connect(partition, timeout), partition
        if self._read:
            read = pb.ReadRequest(partition=partition, from_offset=offset, filter=filter)
            read.MergeFrom(self._read)
            read.passed_freezes.extend(self.passed_freezes)
            return Stream(*at, "EventService/Read", pb.ReadResponse, read)
        request = pb.SubscribeRequest(partition=partition, from_offset=offset, filter=filter)
        request.MergeFromString(self._request.SerializeToString())
        request.passed_freezes.extend(self.passed_freezes)
        if offset is None:
            request.from_end.SetInParent()
        return Stream(*at, "EventService/Subscribe", pb.SubscribeResponse, request)


class AsyncReader:
    """An iterator over committed events, in order within each partition, for one consumer.

    After an `Error` or a cancellation, iterating again continues where it stopped.
    """

    def __init__(self, cluster: Cluster, filter: pb.Filter, request: _Request) -> None:
        """`request` has the settings that all partitions share."""
        self._cluster, self._filter, self._request = cluster, filter, request
        self._read = read = request if isinstance(request, pb.ReadRequest) else None
        self._events_left = read.max_events if read and read.max_events else math.inf
        # For each partition of a read: the end of its log, and the possible age of a stale read.
        self.end_offsets: dict[int, int] = {}
        self.staleness: dict[int, pb.Staleness] = {}
        self._revision: int | None = None
        self._needs_pools = not filter.hunts or any(map(pool_named_by, filter.hunts))
        # The number of partitions that the cluster had when the sources were chosen.
        self._total = 0
        self._sources: dict[int, _Source] = {}
        self._offsets: dict[int, int] = {}
        # The list of each source, which has to outlive the end of a read.
        self._passed_freezes: dict[int, list[int]] = {}
        # Each item has a partition, the offset to resume from after it, and perhaps an event.
        self._buffer: deque[tuple[int, int, CommittedEvent | None]] = deque()
        self._close = weakref.finalize(self, _close_sources, self._sources)

    @classmethod
    async def _open(
        cls, cluster: Cluster, filter: pb.Filter, start: str, request: _Request
    ) -> Self:
        read = request if isinstance(request, pb.ReadRequest) else None
        follow = read is None
        # A public reader's cursor ends in the freezes that it has passed.
        freezes = [(int(it[0]), int(it[1])) for it in _PASSED_FREEZE.findall(start)]
        start = _PASSED_FREEZE.sub("", start)
        is_cursor = re.fullmatch(r"[0-9]+:[0-9]+(,[0-9]+:[0-9]+)*(@[0-9A-Za-z]+)?", start)
        if not (is_cursor or start in ("earliest", "beginning") or (follow and start == "end")):
            words = '"earliest", "beginning"' + (', "end"' if follow else "")
            raise ValueError(f'start must be {words} or a cursor like "0:12,1:7", not {start!r}')
        given = {int(it[0]): int(it[1]) for it in re.findall(r"([0-9]+):([0-9]+)", start)}
        if len(given) != start.count(":"):
            raise ValueError(f"the cursor {start} names a partition twice")
        reader = cls(cluster, filter, request)
        if cluster.total and (reader._needs_pools or max(given, default=0) >= cluster.total):
            await cluster.refresh()
        partitions = await cluster.partitions()
        if (cluster_id := start.partition("@")[2]) not in ("", cluster.id):
            await cluster.check_offsets(cluster_id, given)
        elif unknown := given.keys() - partitions:
            raise ValueError(f"the cursor names partition {min(unknown)}, which does not exist")

        filters = await reader._split_filter()
        if read and read.consistency.stale.min_offset and len(filters) > 1:
            raise ValueError("min_offset is an offset of one partition, so name hunts of only one")
        for partition, own in filters.items():
            # A cursor from before a pool was added has seen nothing of it.
            if given and partition not in given and partition < cluster.original:
                raise ValueError(f"the cursor {start} lacks partition {partition}")
            reader._add(partition, own, None if start == "end" else given.get(partition, 0))
            reader._sources[partition].skips = _SKIPS.get(start, ())
            reader._passed_freezes[partition] += [it[1] for it in freezes if it[0] == partition]
        await cluster.prefer_replicas(filters)

        # The first pages fix where "end" is, and reveal a refusal now instead of later.
        try:
            pages = await asyncio.gather(*(it.fetch() for it in reader._sources.values()))
            for partition, source in reader._sources.items():
                if source.skipped:
                    why = f"skipping the start of partition {partition}: {source.skipped}"
                    warnings.warn(f"huntlog: {why}", stacklevel=1)
            is_found = start == "end" or request.HasField("from_time")
            for page in pages:
                if page is not None and (is_found or reader._sources[page.partition].skipped):
                    first = page.events[0].offset if page.events else page.next_offset
                    reader._offsets[page.partition] = first
            if read and read.last:
                await reader._keep_last(read.last)
        except BaseException:
            reader.close()
            raise
        return reader

    async def _keep_last(self, count: int) -> None:
        """Reads the newest events of each partition, and buffers the newest of those."""
        events: list[CommittedEvent] = []
        while await self._fill():
            events += (event for _, _, event in self._buffer if event is not None)
            self._offsets.update((partition, offset) for partition, offset, _ in self._buffer)
            self._buffer.clear()
            events.sort(key=lambda it: (it.committed_at.ToNanoseconds(), it.partition, it.offset))
            del events[:-count]
        ends = [(partition, offset, None) for partition, offset in self._offsets.items()]
        self._buffer += [*((it.partition, it.offset + 1, it) for it in events), *ends]
        self._offsets.update((it.partition, it.offset) for it in reversed(events))
        self._needs_pools = False

    async def _split_filter(self) -> dict[int, pb.Filter]:
        """Returns each partition's filter, since it refuses one that names another's hunts."""
        cluster, filter = self._cluster, self._filter
        while True:
            total = cluster.total
            homes = {hunt: await cluster.locate(hunt) for hunt in filter.hunts}
            if total == cluster.total:
                break
        self._total, filters = total, {}
        for partition in sorted(set(homes.values())) or range(total):
            own = copy.copy(filter)
            own.hunts[:] = [hunt for hunt, home in homes.items() if home == partition]
            filters[partition] = own
        return filters

    def _add(self, partition: int, filter: pb.Filter, offset: int | None) -> None:
        self._sources[partition] = _Source(self._cluster, partition, filter, offset, self._request)
        self._offsets[partition] = offset or 0
        self._passed_freezes[partition] = self._sources[partition].passed_freezes

    async def _cover_pools(self) -> None:
        """Adds the partitions of new pools, from their beginning."""
        if not self._read:
            self._cluster.poll_pools()
        if self._total != self._cluster.total:
            for partition, own in (await self._split_filter()).items():
                if partition not in self._offsets and self._close.alive:
                    self._add(partition, own, 0)

    @property
    def cursor(self) -> str:
        """The position after the last event returned, like "0:12,1:7@ID". Pass it as `start`."""
        offsets = ",".join(f"{partition}:{offset}" for partition, offset in self._offsets.items())
        passed = self._passed_freezes.items()
        freezes = "".join(f"~{partition}.{it}" for partition, own in passed for it in own)
        return f"{offsets}@{self._cluster.id}{freezes}"

    cursor_with_cluster_id = cursor

    @property
    def revision(self) -> int:
        """The revision of the only hunt of a read, once all of its events have been returned.

        An append that expects it has missed no event. It is 0 if the hunt does not exist.
        """
        is_unread = any(event is not None for _, _, event in self._buffer)
        if self._revision is None or is_unread or len(self._filter.hunts) != 1:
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

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def _pop(self) -> CommittedEvent | None:
        """Runs on the caller's thread, so that only a page costs a thread switch."""
        while self._buffer and self._close.alive:
            partition, self._offsets[partition], event = self._buffer.popleft()
            if event is not None:
                self._events_left -= 1
                if not self._events_left:
                    self.close()
                return event
        return None

    @_loop.threadsafe
    async def _fill(self) -> bool:
        """Buffers the next pages. Returns False at the end."""
        while self._close.alive and not self._buffer:
            # Even an idle subscription gets here every second.
            if self._needs_pools:
                await self._cover_pools()
            if not self._sources:
                break
            fetches = [source.fetch() for source in self._sources.values()]
            await asyncio.wait(fetches, return_when=asyncio.FIRST_COMPLETED)
            for partition, source in list(self._sources.items()):
                if (fetch := source.fetching) and fetch.done():
                    source.fetching = None
                    if (page := fetch.result()) is None:
                        del self._sources[partition]
                    else:
                        self._buffer.extend((partition, it.offset + 1, it) for it in page.events)
                        self._buffer.append((partition, page.next_offset, None))
                    if isinstance(page, pb.ReadResponse):
                        self.end_offsets[partition] = page.end_offset
                        self._revision = page.revision if page.HasField("revision") else None
                        if page.HasField("staleness"):
                            self.staleness[partition] = page.staleness
        return self._close.alive and bool(self._buffer)


def _close_sources(sources: dict[int, _Source]) -> None:
    def close() -> None:
        while sources:
            sources.popitem()[1].close()

    with suppress(Error):  # A forked child leaves its parent's streams alone.
        _loop.get().call_soon_threadsafe(close)
