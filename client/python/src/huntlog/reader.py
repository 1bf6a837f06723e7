"""Reads and subscriptions, which continue on another node without a gap or a repetition."""

import asyncio
import re
import weakref
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Self

from . import _limits as limits
from . import _loop
from ._cluster import Cluster, Stream
from .errors import Error
from .v1 import event_service_pb2 as pb
from .v1.event_pb2 import CommittedEvent

Names = str | Sequence[str]
_Page = pb.ReadResponse | pb.SubscribeResponse


def build_filter(hunts: Names, players: Names, kinds: Names, effects: Names) -> pb.Filter:
    def listed(names: Names) -> Sequence[str]:
        return [names] if isinstance(names, str) else names

    return pb.Filter(
        hunts=listed(hunts),
        players=listed(players),
        types=[f"EVENT_TYPE_{kind.upper()}" for kind in listed(kinds)],
        effects=[f"EFFECT_TYPE_{effect.upper()}" for effect in listed(effects)],
    )


class _Source:
    """The pages of one partition. `offset` is None until a node has said where the log ends."""

    def __init__(
        self, cluster: Cluster, partition: int, filter: pb.Filter, offset: int | None, follow: bool
    ) -> None:
        self._cluster, self._partition = cluster, partition
        self._filter, self._offset, self._follow = filter, offset, follow
        self._stream: Stream[pb.ReadResponse] | Stream[pb.SubscribeResponse] | None = None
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
        stream, self._stream = self._stream or await self._open(timeout), None
        try:
            page = await stream.read(max(timeout, limits.STREAM_SILENCE))
            if page is None and self._follow:
                raise Error("the node has ended the subscription", transient=True)
        except BaseException:
            stream.cancel()
            raise
        self._stream = stream
        if page is not None:
            self._offset = max(self._offset or 0, page.next_offset)
        return page

    async def _open(self, timeout: float) -> Stream[pb.ReadResponse] | Stream[pb.SubscribeResponse]:
        partition, filter, offset = self._partition, self._filter, self._offset
        at = self._cluster, await self._cluster.connect(partition, timeout), partition
        if not self._follow:
            read = pb.ReadRequest(partition=partition, from_offset=offset, filter=filter)
            return Stream(*at, "EventService/Read", pb.ReadResponse, read)
        request = pb.SubscribeRequest(partition=partition, from_offset=offset, filter=filter)
        if offset is None:
            request.from_end.SetInParent()
        return Stream(*at, "EventService/Subscribe", pb.SubscribeResponse, request)


class AsyncReader:
    """An iterator over committed events, in order within each partition, for one consumer.

    After an `Error` or a cancellation, iterating again continues where it stopped.
    """

    def __init__(self, cluster_id: str) -> None:
        self._cluster_id = cluster_id
        self._sources: dict[int, _Source] = {}
        self._offsets: dict[int, int] = {}
        # Each item has a partition, the offset to resume from after it, and perhaps an event.
        self._buffer: deque[tuple[int, int, CommittedEvent | None]] = deque()
        self._close = weakref.finalize(self, _close_sources, self._sources)

    @classmethod
    async def _open(cls, cluster: Cluster, filter: pb.Filter, start: str, follow: bool) -> Self:
        is_cursor = re.fullmatch(r"[0-9]+:[0-9]+(,[0-9]+:[0-9]+)*(@[0-9A-Za-z]+)?", start)
        if not (is_cursor or start == "beginning" or (follow and start == "end")):
            words = '"beginning", "end"' if follow else '"beginning"'
            raise ValueError(f'start must be {words} or a cursor like "0:12,1:7", not {start!r}')
        given = {int(it[0]): int(it[1]) for it in re.findall(r"([0-9]+):([0-9]+)", start)}
        if len(given) != start.count(":"):
            raise ValueError(f"the cursor {start} names a partition twice")
        partitions = await cluster.partitions()
        if unknown := given.keys() - partitions:
            raise ValueError(f"the cursor names partition {min(unknown)}, which does not exist")
        if (cluster_id := start.partition("@")[2]) not in ("", cluster.id):
            refusal = await cluster.refusal_for(cluster_id)
            cuts = refusal.cuts
            if any(it not in cuts or offset > cuts[it].offset for it, offset in given.items()):
                raise refusal

        # A partition refuses a filter that names the hunts of another.
        homes = {hunt: await cluster.locate(hunt) for hunt in filter.hunts}
        reader = cls(cluster.id)
        for partition in sorted(set(homes.values())) or partitions:
            if given and partition not in given:
                raise ValueError(f"the cursor {start} lacks partition {partition}")
            own = pb.Filter(players=filter.players, types=filter.types, effects=filter.effects)
            own.hunts.extend(hunt for hunt, home in homes.items() if home == partition)
            offset = None if start == "end" else given.get(partition, 0)
            reader._sources[partition] = _Source(cluster, partition, own, offset, follow)
            reader._offsets[partition] = offset or 0

        # The first pages fix where "end" is, and reveal a refusal now instead of later.
        try:
            pages = await asyncio.gather(*(it.fetch() for it in reader._sources.values()))
        except BaseException:
            reader.close()
            raise
        for page in pages:
            if page is not None and start == "end":
                first = page.events[0].offset if page.events else page.next_offset
                reader._offsets[page.partition] = first
        return reader

    @property
    def cursor(self) -> str:
        """The position after the last event returned, like "0:12,1:7". Pass it as `start`."""
        return ",".join(f"{partition}:{offset}" for partition, offset in self._offsets.items())

    @property
    def cursor_with_cluster_id(self) -> str:
        """The cursor as in "0:12,1:7@ID". Only this form can be checked after a restore."""
        return f"{self.cursor}@{self._cluster_id}"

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
                return event
        return None

    @_loop.threadsafe
    async def _fill(self) -> bool:
        """Buffers the next pages. Returns False at the end."""
        while self._close.alive and self._sources and not self._buffer:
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
        return self._close.alive and bool(self._buffer)


def _close_sources(sources: dict[int, _Source]) -> None:
    def close() -> None:
        while sources:
            sources.popitem()[1].close()

    with suppress(Error):  # A forked child leaves its parent's streams alone.
        _loop.get().call_soon_threadsafe(close)
