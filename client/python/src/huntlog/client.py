"""The asyncio client."""

import asyncio
import warnings
from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from typing import Any, Literal, Self, TypeVar, Unpack, cast

from google.protobuf.message import Message

from . import _keyed, _loop
from . import _limits as limits
from ._cluster import Cluster, pool_named_by
from ._config import Options, resolve
from ._erasure import erase
from ._fields import check_zone, convert
from ._stream import Stream
from .events import Outcome, event
from .producer import AsyncProducer, build_batch, close_all
from .reader import AsyncReader, Names, build_filter, selection
from .track import Track, find
from .v1 import group_service_pb2 as groups
from .v1 import hunt_service_pb2 as pb
from .v1.event_pb2 import Event
from .v1.event_service_pb2 import (
    IDEMPOTENCY_WINDOW_SHORT,
    Consistency,
    ExpectedRevision,
    ReadAllRequest,
    Stale,
    SubscribeAllRequest,
)
from .worker import AsyncWorker

M = TypeVar("M", bound=Message)
Page = TypeVar("Page", pb.ListHuntsResponse, pb.ListPlayersResponse)
At = datetime | pb.Moment | None


class AsyncClient:
    """A client of one cluster. It connects with its first call, and works on any event loop.

    Without `endpoints` ("host:port,host:port" or a list) it uses HUNTLOG_ENDPOINTS, or else
    huntctl's current context. `timeout` limits each call, with all its retries, in seconds.

    Queries are linearizable, unless `stale` lets a node respond from its own copy; with
    `Stale(min_offset=...)`, that has all earlier events. `at` asks for the past: a time of the log,
    `Moment(revision=...)` or `Moment(offset=...)`. `public_view` asks for what players may see.
    """

    def __init__(
        self, endpoints: str | Sequence[str] | None = None, **options: Unpack[Options]
    ) -> None:
        self._cluster = Cluster(resolve(endpoints, options))

    def producer(self, session: str | None = None, *, prefix: str | None = None) -> AsyncProducer:
        """Returns a producer. With a `session`, it fences earlier producers of that name.

        Otherwise each process draws a name that begins with `prefix`, or with the context's.
        """
        prefix = self._cluster.config.session_prefix if prefix is None else prefix
        return AsyncProducer(self._cluster, session, prefix)

    def worker(
        self,
        group: str,
        *,
        name: str | None = None,
        concurrency: int = 16,
        handler_timeout: float = 60.0,
    ) -> AsyncWorker:
        """Returns a worker of an existing group. With a `name`, it fences others of that name."""
        return AsyncWorker(self._cluster, group, name, concurrency, handler_timeout)

    @_loop.threadsafe
    async def append(
        self,
        *events: Event,
        key: str,
        window: Literal["short"] | None = None,
        expect: Iterable[ExpectedRevision] = (),
        atomic: bool | None = None,
        timeout: float | None = None,
    ) -> list[Outcome]:
        """Appends events of one partition as one batch, once for each idempotency key.

        For 24 hours a repeat, from any process, returns the first outcomes. So after
        `OutcomeUnknown`, call it again. `NotApplied` says nothing about earlier calls with the key.
        With `window="short"`, the key is kept for ten minutes: use that for frequent events.

        If the rules reject an event of an `atomic` batch, none is applied, and `BatchRejected` is
        raised. Several events with `expect` are atomic by default. After that or
        `RevisionMismatch`, decide again, and use the same key.
        """
        batch = build_batch(events, expect, atomic)
        batch.idempotency_key = key
        if window == "short":
            batch.idempotency_window = IDEMPOTENCY_WINDOW_SHORT
        elif window is not None:
            raise ValueError(f'window must be "short" or None, not {window!r}')
        return await _keyed.append(self._cluster, batch, self._cluster.timeout_or(timeout))

    @_loop.threadsafe
    async def read(
        self,
        hunts: Names | None = None,
        *,
        players: Names | None = None,
        kinds: Names | None = None,
        effects: Names | None = None,
        custom_types: Names | None = None,
        start: str | None = None,
        from_time: datetime | None = None,
        until_time: datetime | None = None,
        from_revision: int | None = None,
        last: int | None = None,
        max_events: int | None = None,
        stale: bool | Stale = False,
    ) -> AsyncReader:
        """Returns the matching events from "beginning", "earliest" or a cursor to the log's end.

        `last` keeps only the newest so many of all partitions, and excludes a cursor and
        `max_events`. A read of one hunt can start at `from_revision`, and gives the `revision` at
        its end.
        """
        if last is not None and start not in (None, "beginning", "earliest"):
            raise ValueError("`last` excludes a cursor; to follow one, leave `last` out")
        if last is not None and max_events is not None:
            raise ValueError("`last` excludes `max_events`")
        times = {"from_time": from_time, "until_time": until_time}
        read = ReadAllRequest(
            filter=build_filter(hunts, players, kinds, effects, custom_types),
            from_revision=_positive("from_revision", from_revision),
            max_events=_positive("max_events", max_events),
            consistency=_consistency(stale),
            last=_positive("last", last),
            **convert(ReadAllRequest.DESCRIPTOR, times),
        )
        return await AsyncReader._open(self._cluster, "beginning" if start is None else start, read)

    @_loop.threadsafe
    async def subscribe(
        self,
        hunts: Names | None = None,
        *,
        players: Names | None = None,
        kinds: Names | None = None,
        effects: Names | None = None,
        custom_types: Names | None = None,
        start: str | None = None,
        from_time: datetime | None = None,
    ) -> AsyncReader:
        """Follows the matching events from "end", a time, or any start of `read`."""
        request = SubscribeAllRequest(
            filter=build_filter(hunts, players, kinds, effects, custom_types),
            **convert(SubscribeAllRequest.DESCRIPTOR, {"from_time": from_time}),
        )
        if start is None:
            start = "beginning" if from_time else "end"
        return await AsyncReader._open(self._cluster, start, request)

    @_loop.threadsafe
    async def locate(self, hunt: str) -> int:
        """Returns the partition of a hunt, which need not exist yet."""
        if (pool := pool_named_by(hunt)) and pool not in self._cluster.pools:
            await self._cluster.refresh()
        return await self._cluster.locate(hunt)

    @_loop.threadsafe
    async def track(self, pool: str, hunt: str) -> Track:
        """Returns the track that `huntctl track create` has made for a hunt. It never changes."""
        return await find(self._cluster, pool, hunt)

    @_loop.threadsafe
    async def erase_player(self, hunt: str, player: str) -> list[str]:
        """Erases a player for good, in a hunt and its tracks. Returns the tracks' shards.

        An id that no event has is NOT_FOUND. After an `Error`, a repeat finishes what is left.
        """

        def events(it: str) -> list[Event]:
            return [event(it, "player_erased", player)]

        return await erase(self._cluster, hunt, events, player)

    @_loop.threadsafe
    async def delete_hunt(self, hunt: str) -> list[str]:
        """Deletes a draft, finished or cancelled hunt and its tracks, as `erase_player` erases."""

        def events(it: str) -> list[Event]:
            cancelled = [] if it == hunt else [event(it, "hunt_cancelled")]
            return [*cancelled, event(it, "hunt_deleted")]

        return await erase(self._cluster, hunt, events)

    async def hunt(
        self,
        hunt: str,
        *,
        at: At = None,
        stale: bool | Stale = False,
        public_view: bool = False,
        timeout: float | None = None,
    ) -> pb.Hunt:
        response = self.get_hunt(hunt, at=at, stale=stale, public_view=public_view, timeout=timeout)
        return (await response).hunt

    async def get_hunt(
        self,
        hunt: str,
        *,
        at: At = None,
        stale: bool | Stale = False,
        public_view: bool = False,
        timeout: float | None = None,
    ) -> pb.GetHuntResponse:
        """Like `hunt`, but returns the whole response, with its `as_of`."""
        request = pb.GetHuntRequest(hunt=hunt, public_view=public_view, **_view(at, stale))
        return await self._query("GetHunt", request, pb.GetHuntResponse, timeout)

    async def player(
        self,
        hunt: str,
        player: str,
        *,
        at: At = None,
        stale: bool | Stale = False,
        timeout: float | None = None,
    ) -> pb.Player:
        return (await self.get_player(hunt, player, at=at, stale=stale, timeout=timeout)).player

    async def get_player(
        self,
        hunt: str,
        player: str,
        *,
        at: At = None,
        stale: bool | Stale = False,
        timeout: float | None = None,
    ) -> pb.GetPlayerResponse:
        """Like `player`, but returns the whole response, with its `as_of`."""
        request = pb.GetPlayerRequest(hunt=hunt, player=player, **_view(at, stale))
        return await self._query("GetPlayer", request, pb.GetPlayerResponse, timeout)

    async def scoreboard(
        self,
        hunt: str,
        *,
        limit: int = 100,
        skip: int = 0,
        at: At = None,
        stale: bool | Stale = False,
        public_view: bool = False,
        timeout: float | None = None,
    ) -> pb.GetScoreboardResponse:
        """Returns up to `limit` rows, best first. `total` is the number of all rows."""
        request = pb.GetScoreboardRequest(
            hunt=hunt, page_size=limit, skip=skip, public_view=public_view, **_view(at, stale)
        )
        return await self._query("GetScoreboard", request, pb.GetScoreboardResponse, timeout)

    async def hunts(
        self,
        *,
        partition: int | None = None,
        limit: int | None = None,
        page_token: str = "",
        stale: bool | Stale = False,
        timeout: float | None = None,
    ) -> pb.ListHuntsResponse:
        """Returns all hunts, or with `limit` one page and its `next_page_token`."""
        request = pb.ListHuntsRequest(
            partition=partition,
            every_partition=partition is None,
            page_token=page_token,
            consistency=_consistency(stale),
        )
        return await self._list("ListHunts", request, pb.ListHuntsResponse, limit, timeout)

    async def players(
        self,
        hunt: str,
        *,
        limit: int | None = None,
        page_token: str = "",
        at: At = None,
        stale: bool | Stale = False,
        timeout: float | None = None,
    ) -> pb.ListPlayersResponse:
        """Returns all players of a hunt, or with `limit` one page and its `next_page_token`."""
        request = pb.ListPlayersRequest(hunt=hunt, page_token=page_token, **_view(at, stale))
        return await self._list("ListPlayers", request, pb.ListPlayersResponse, limit, timeout)

    @_loop.threadsafe
    async def history(
        self,
        hunt: str,
        *,
        first: At = None,
        last: At = None,
        frames: int | timedelta | Literal["changes"] = 100,
        top: int = 10,
        players: Names = (),
        public_view: bool = False,
        stale: bool | Stale = False,
        timeout: float | None = None,
    ) -> list[pb.ScoreboardFrame]:
        """Returns the `top` rows and those of `players` over time. Each frame is a difference.

        `frames` is their number, the time between them, or "changes" for one at each change.
        The `public_view` takes only a number of `frames` and `top`, and ends at a freeze.
        """
        spacing: dict[str, Any] = {"changes": {}}
        if frames != "changes":
            spacing = {"every" if isinstance(frames, timedelta) else "count": frames}
        request = pb.GetScoreboardHistoryRequest(
            hunt=hunt,
            top=top,
            consistency=_consistency(stale),
            first=_moment(first),
            last=_moment(last),
            players=[players] if isinstance(players, str) else players,
            public_view=public_view,
            **spacing,
        )
        cluster, method = self._cluster, "HuntService/GetScoreboardHistory"
        limit, now = asyncio.timeout(cluster.timeout_or(timeout)), asyncio.get_running_loop().time

        async def attempt(wait: float) -> list[pb.ScoreboardFrame]:
            node, found = await cluster.connect(0, wait), list[pb.ScoreboardFrame]()
            stream = Stream(cluster, node, 0, method, pb.GetScoreboardHistoryResponse, request)
            # By default a replay goes on while its node responds to probes, like a large request.
            deadline, wait = limit.when(), max(wait, limits.STREAM_SILENCE)
            limit.reschedule(deadline if timeout else None)
            try:
                while page := await stream.read(wait, limits.LARGE_REQUEST_BYTES):
                    found += page.frames
            finally:
                stream.cancel()
                if not timeout:
                    limit.reschedule(now() + cluster.timeout if found else deadline)
            return found

        return await cluster.retry(0, attempt, timeout, limit)

    @_loop.threadsafe
    async def create_group(
        self,
        /,
        group: str,
        *,
        hunts: Names | None = None,
        players: Names | None = None,
        kinds: Names | None = None,
        effects: Names | None = None,
        custom_types: Names | None = None,
        start: Literal["beginning", "end"] | int | datetime = "end",
        partitions: Iterable[int] | None = None,
        timeout: float | None = None,
        **policy: Any,
    ) -> groups.CreateGroupResponse:
        """Creates a group, unless it exists with this policy. Repeat it after `OutcomeUnknown`.

        `policy` has fields of `GroupPolicy`, such as `ordering="player"` or `lease=30`.
        """
        position: dict[str, Any] = {"time" if isinstance(start, datetime) else "offset": start}
        if isinstance(start, str):
            position = {start: {}}
        filter = build_filter(hunts, players, kinds, effects, custom_types)
        fields = {"policy": dict(filter=filter, **policy), "start": position}
        request = groups.CreateGroupRequest(
            group=group,
            partitions=selection("partitions", partitions),
            **convert(groups.CreateGroupRequest.DESCRIPTOR, fields),
        )
        method, timeout = "GroupService/CreateGroup", self._cluster.timeout_or(timeout)
        created = await self._cluster.write(0, method, request, groups.CreateGroupResponse, timeout)
        if any(change.estimated for change in created.partitions):
            why = "a node that was not reached may have older events, which a new group skips"
            warnings.warn(f"huntlog: group {group}: {why}", stacklevel=1)
        return created

    async def close(self) -> None:
        """Closes the client's producers, which flushes them, and then its connections."""
        if _loop.is_started():
            await self._close()
        self._cluster.closed = True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @_loop.threadsafe
    async def _close(self) -> None:
        try:
            await close_all(self._cluster)
        finally:
            await self._cluster.close()

    @_loop.threadsafe
    async def _query(
        self, method: str, request: Message, response: type[M], timeout: float | None
    ) -> M:
        timeout = None if timeout is None else self._cluster.timeout_or(timeout)
        result: Any = await self._cluster.call(f"HuntService/{method}", request, response, timeout)
        return cast(M, result)

    async def _list(
        self,
        method: str,
        request: Any,
        response: type[Page],
        limit: int | None,
        timeout: float | None,
    ) -> Page:
        """Without a `limit`, merges all pages. `timeout` limits each of them."""
        request.page_size = _positive("limit", limit) or limits.PAGE_ITEMS
        page = await self._query(method, request, response, timeout)
        while page.next_page_token and not limit:
            request.page_token, page.next_page_token = page.next_page_token, ""
            # The point in the log is the last page's.
            page.ClearField("as_of")
            if isinstance(page, pb.ListHuntsResponse):
                page.ClearField("as_of_partitions")
            page.MergeFrom(await self._query(method, request, response, timeout))
        return page


def _positive(name: str, count: int | None) -> int | None:
    # The API would take 0 as "all", or as its default.
    if count is not None and count < 1:
        raise ValueError(f"{name} must be at least 1, or None for all, not {count}")
    return count


def _view(at: At, stale: bool | Stale) -> dict[str, Any]:
    return {"at": _moment(at), "consistency": _consistency(stale)}


def _moment(at: At) -> pb.Moment | None:
    return pb.Moment(time=check_zone(at)) if isinstance(at, datetime) else at


def _consistency(stale: bool | Stale) -> Consistency | None:
    return Consistency(stale=stale if isinstance(stale, Stale) else {}) if stale else None
