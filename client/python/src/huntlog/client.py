"""The asyncio client."""

from datetime import datetime
from typing import Self, TypeVar, Unpack

from google.protobuf.message import Message

from . import _loop
from ._cluster import Cluster, pool_named_by
from ._config import Options, resolve
from .producer import AsyncProducer, close_all
from .reader import AsyncReader, Names, build_filter
from .track import Track, find
from .v1 import hunt_service_pb2 as pb
from .v1.event_service_pb2 import Consistency
from .worker import AsyncWorker

M = TypeVar("M", bound=Message)
At = datetime | pb.Moment | None


class AsyncClient:
    """A client of one cluster. It connects with its first call, and works on any event loop.

    Without `endpoints` ("host:port,host:port" or a list) it uses HUNTLOG_ENDPOINTS, or else
    huntctl's current context. `timeout` limits each call, with all its retries, in seconds.

    Queries are linearizable, unless `stale` lets a node respond from its own copy. `at` asks for
    the past: a time of the log, `Moment(revision=...)` or `Moment(offset=...)`.
    """

    def __init__(self, endpoints: Names | None = None, **options: Unpack[Options]) -> None:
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
    async def read(
        self,
        hunts: Names = (),
        *,
        players: Names = (),
        kinds: Names = (),
        effects: Names = (),
        start: str = "beginning",
    ) -> AsyncReader:
        """Returns the matching events from "beginning" or a cursor to the end of the log."""
        filter = build_filter(hunts, players, kinds, effects)
        return await AsyncReader._open(self._cluster, filter, start, follow=False)

    @_loop.threadsafe
    async def subscribe(
        self,
        hunts: Names = (),
        *,
        players: Names = (),
        kinds: Names = (),
        effects: Names = (),
        start: str = "end",
    ) -> AsyncReader:
        """Follows the matching events from "end", "beginning" or a cursor, until it is closed."""
        filter = build_filter(hunts, players, kinds, effects)
        return await AsyncReader._open(self._cluster, filter, start, follow=True)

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

    async def hunt(self, hunt: str, *, at: At = None, stale: bool = False) -> pb.Hunt:
        request = pb.GetHuntRequest(hunt=hunt, at=_moment(at), consistency=_consistency(stale))
        return (await self._query("GetHunt", request, pb.GetHuntResponse)).hunt

    async def player(
        self, hunt: str, player: str, *, at: At = None, stale: bool = False
    ) -> pb.Player:
        request = pb.GetPlayerRequest(
            hunt=hunt, player=player, at=_moment(at), consistency=_consistency(stale)
        )
        return (await self._query("GetPlayer", request, pb.GetPlayerResponse)).player

    async def scoreboard(
        self, hunt: str, *, limit: int = 100, skip: int = 0, at: At = None, stale: bool = False
    ) -> pb.GetScoreboardResponse:
        """Returns up to `limit` rows, best first. `total` is the number of all rows."""
        request = pb.GetScoreboardRequest(
            hunt=hunt, page_size=limit, skip=skip, at=_moment(at), consistency=_consistency(stale)
        )
        return await self._query("GetScoreboard", request, pb.GetScoreboardResponse)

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
    async def _query(self, method: str, request: Message, response: type[M]) -> M:
        return await self._cluster.query(method, request, response)


def _moment(at: At) -> pb.Moment | None:
    if not isinstance(at, datetime):
        return at
    if at.utcoffset() is None:
        raise ValueError(f"the time {at} needs a time zone")
    return pb.Moment(time=at)


def _consistency(stale: bool) -> Consistency | None:
    return Consistency(stale={}) if stale else None
