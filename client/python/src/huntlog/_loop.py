"""The process's I/O thread, whose event loop runs all protocols and owns all their state.

The blocking API and the asyncio API both hand their calls to this loop. So the state needs no
locks, a client works from any thread or event loop, and a busy application loop delays neither
retries nor lease renewals. It also keeps grpc.aio on one loop, which is all that it supports well.
"""

import asyncio
import functools
import logging
import os
import sys
import threading
from collections.abc import Callable, Coroutine, Iterable, Mapping
from concurrent.futures import Future
from typing import Any, ParamSpec, TypeVar

from . import _grpc
from ._threads import Threads
from .errors import NotApplied

P = ParamSpec("P")
T = TypeVar("T")

log = logging.getLogger("huntlog")

_callbacks = Threads("huntlog-callbacks", limit=1)
_lock = threading.RLock()  # A signal handler or a finalizer can interrupt its holder.
_pid: int | None = None
_loop: asyncio.AbstractEventLoop | None = None


def is_started() -> bool:
    """Returns whether this process, and not one that it was forked from, has the I/O thread."""
    return _pid == os.getpid()


def get() -> asyncio.AbstractEventLoop:
    """Returns the loop. It starts with the first call, so that a server can fork before that."""
    global _pid, _loop
    if _pid is not None and not is_started():
        # grpc.aio crashes or hangs in such a child, even with new channels.
        raise NotApplied(
            "this process was forked from one that had already called a cluster, which gRPC does "
            "not survive; make the first call after the fork, or start processes with `spawn`",
            "FORKED",
        )
    if library := _green_threads():
        # gRPC's polling thread would block all others, and a green selector fails in a thread.
        raise NotApplied(
            f"{library} has patched `threading` or `select`, but grpc.aio needs the originals; use "
            "a server with threads, such as `gunicorn --threads 8`, or the nodes' HTTP API",
            "GREEN_THREADS",
        )
    _pid = os.getpid()
    with _lock:
        if _loop is None:
            _grpc.load()
            # This starts the callbacks' thread, which Python 3.12 refuses during the flush at exit.
            _callbacks.submit(lambda: None)
            _loop = asyncio.new_event_loop()
            threading.Thread(target=_loop.run_forever, name="huntlog", daemon=True).start()
        return _loop


def _green_threads() -> str | None:
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent and any(map(gevent.is_module_patched, ("threading", "select"))):
        return "gevent"
    return "eventlet" if eventlet and eventlet.is_monkey_patched("thread") else None


def _evaluated(argument: Any) -> Any:
    """Runs a lazy collection, such as a database query, on the caller's thread."""
    if isinstance(argument, Iterable) and not isinstance(argument, str | bytes | tuple | Mapping):
        return list(argument)
    return argument


def submit(call: Callable[P, Coroutine[Any, Any, T]], /, *a: P.args, **k: P.kwargs) -> Future[T]:
    loop = get()
    coroutine = call(*map(_evaluated, a), **{name: _evaluated(it) for name, it in k.items()})
    return asyncio.run_coroutine_threadsafe(coroutine, loop)


def run(call: Callable[P, Coroutine[Any, Any, T]], /, *a: P.args, **k: P.kwargs) -> T:
    """Runs a coroutine function on the loop, and blocks until it returns."""
    if asyncio._get_running_loop() is get():
        raise RuntimeError("a blocking call on the I/O thread, as from a log handler, cannot end")
    future = submit(call, *a, **k)
    try:
        return future.result()
    finally:
        future.cancel()  # After KeyboardInterrupt.


def threadsafe(call: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Coroutine[Any, Any, T]]:
    """Makes a coroutine function run on the I/O loop, whichever loop awaits it."""

    @functools.wraps(call)
    async def wrapper(*a: P.args, **k: P.kwargs) -> T:
        if asyncio.get_running_loop() is get():
            return await call(*a, **k)
        return await asyncio.wrap_future(submit(call, *a, **k))

    return wrapper


class SharedFuture(Future[T]):
    """A future that the application gets too. Its callbacks run in order, on their own thread."""

    def add_done_callback(self, fn: Callable[[Future[T]], object]) -> None:
        def call() -> None:
            try:
                fn(self)
            except Exception:
                log.exception("a future's callback has failed")

        def dispatch(_: Future[T]) -> None:
            if asyncio._get_running_loop() is _loop:
                _callbacks.submit(call)
            else:
                fn(self)  # The future was already done.

        super().add_done_callback(fn if asyncio._get_running_loop() is _loop else dispatch)


def run_with_callbacks(call: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Like `run`, but also waits for the callbacks of finished futures, unless this is one."""
    try:
        run(call)
    finally:
        is_own_thread = threading.current_thread() in _callbacks.started
        if is_started() and not is_own_thread and asyncio._get_running_loop() is not _loop:
            _callbacks.submit(lambda: None).result()
