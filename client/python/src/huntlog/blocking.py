"""The blocking API. Each class runs the methods of its asyncio counterpart on the I/O thread."""

import functools
import inspect
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Concatenate, ParamSpec, Self, TypeVar, Unpack

from . import _loop
from ._config import Options
from ._threads import Threads
from .client import AsyncClient
from .events import Outcome
from .handler import Delivery, Output, WrongHandler, check_handler, output_events
from .producer import AsyncProducer
from .reader import AsyncReader
from .v1.event_pb2 import CommittedEvent, Event
from .v1.event_service_pb2 import ExpectedRevision, Staleness
from .worker import AsyncWorker

P = ParamSpec("P")
T = TypeVar("T")
W = TypeVar("W")


def _blocking(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def call(self: Any, /, *a: P.args, **k: P.kwargs) -> T:
        return _loop.run(method, self._async, *a, **k)

    return call


def _wrapping(
    method: Callable[Concatenate[Any, P], T], wrap: Callable[[T], W]
) -> Callable[Concatenate[Any, P], W]:
    @functools.wraps(method)
    def call(self: Any, /, *a: P.args, **k: P.kwargs) -> W:
        return wrap(method(self, *a, **k))

    vars(call)["__signature__"] = inspect.signature(method).replace(return_annotation=wrap)
    return call


def _direct(method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def call(self: Any, /, *a: P.args, **k: P.kwargs) -> T:
        return method(self._async, *a, **k)

    return call


class _Closing:
    _async: Any

    def close(self) -> None:
        """Flushes and closes. In a forked child, it leaves the parent's work alone."""
        if _loop.is_started():
            _loop.run_with_callbacks(self._async.close)
        else:
            # Without the I/O thread, the coroutine has nothing to wait for.
            with suppress(StopIteration):
                self._async.close().send(None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Producer(_Closing):
    """Appends events exactly once. Share one among all threads of a process."""

    def __init__(self, producer: AsyncProducer) -> None:
        self._async: AsyncProducer = producer

    append = _blocking(AsyncProducer.append)

    def flush(self) -> None:
        """Waits for all appends so far. Raises the first failure of a `submit` since last time."""
        _loop.run_with_callbacks(self._async.flush)

    def submit(
        self,
        *events: Event,
        expect: Iterable[ExpectedRevision] = (),
        atomic: bool | None = None,
        timeout: float | None = None,
    ) -> Future[list[Outcome]]:
        """Like `append`, but returns a future as soon as the buffer has taken the events."""
        return _loop.run(self._async._submit, events, expect, atomic, timeout)


class Reader(_Closing):
    """An iterator over committed events. See `AsyncReader`."""

    def __init__(self, reader: AsyncReader) -> None:
        self._async: AsyncReader = reader

    close = _direct(AsyncReader.close)

    @property
    def cursor(self) -> str:
        """The position after the last event returned, as opaque text. Pass it as `start`."""
        return self._async.cursor

    cursor_with_cluster_id = cursor

    @property
    def revision(self) -> int:
        """The revision of the only hunt of a read, once all of its events have been returned."""
        return self._async.revision

    @property
    def end_offsets(self) -> dict[int, int]:
        return self._async.end_offsets

    @property
    def staleness(self) -> dict[int, Staleness]:
        return self._async.staleness

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> CommittedEvent:
        while (event := self._async._pop()) is None:
            if not _loop.run(self._async._fill):
                raise StopIteration
        return event

    def pages(self) -> Iterator[list[CommittedEvent]]:
        """Yields lists of events, and an empty one every second while nothing matches."""
        while _loop.run(self._async._fill):
            yield self._async._pop_all()


class Worker:
    """A member of a consumer group, in all partitions. It runs once."""

    def __init__(self, worker: AsyncWorker) -> None:
        self._async = worker

    stop = _direct(AsyncWorker.stop)

    def run(self, handler: Callable[[Delivery], Output]) -> None:
        """Runs `handler` in a pool of threads, until `stop` or a permanent `Error`.

        KeyboardInterrupt acts like `stop`; a second one does not wait for the handlers.
        """
        check_handler(handler)
        misfit = WrongHandler("an async handler needs the worker of an AsyncClient")
        if inspect.iscoroutinefunction(handler) or inspect.isasyncgenfunction(handler):
            raise misfit
        pool = Threads("huntlog-handler")

        def call(delivery: Delivery) -> list[Event]:
            try:
                output = handler(delivery)
                if inspect.isawaitable(output) or inspect.isasyncgen(output):
                    raise misfit
                return output_events(output)
            except StopIteration as error:  # An asyncio future cannot hold it.
                raise RuntimeError("the handler raised StopIteration") from error

        def launch(delivery: Delivery) -> tuple[Future[list[Event]], Callable[[], object]]:
            future = pool.submit(lambda: call(delivery))
            return future, future.cancel

        work = _loop.submit(self._async._work, launch)
        try:
            work.result()
        except KeyboardInterrupt:
            self.stop()
            work.result()
            raise
        finally:
            work.cancel()
            pool.close()


class Client(_Closing):
    """A client of one cluster, safe to share among threads. See `AsyncClient` for its settings."""

    def __init__(
        self, endpoints: str | Sequence[str] | None = None, **options: Unpack[Options]
    ) -> None:
        self._async = AsyncClient(endpoints, **options)

    producer = _wrapping(_direct(AsyncClient.producer), Producer)
    worker = _wrapping(_direct(AsyncClient.worker), Worker)
    read = _wrapping(_blocking(AsyncClient.read), Reader)
    subscribe = _wrapping(_blocking(AsyncClient.subscribe), Reader)
    append = _blocking(AsyncClient.append)
    locate = _blocking(AsyncClient.locate)
    track = _blocking(AsyncClient.track)
    erase_player = _blocking(AsyncClient.erase_player)
    delete_hunt = _blocking(AsyncClient.delete_hunt)
    hunt = _blocking(AsyncClient.hunt)
    player = _blocking(AsyncClient.player)
    scoreboard = _blocking(AsyncClient.scoreboard)
    get_hunt = _blocking(AsyncClient.get_hunt)
    get_player = _blocking(AsyncClient.get_player)
    hunts = _blocking(AsyncClient.hunts)
    players = _blocking(AsyncClient.players)
    history = _blocking(AsyncClient.history)
    create_group = _blocking(AsyncClient.create_group)
