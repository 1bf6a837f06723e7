"""The process's I/O thread, whose event loop runs all protocols and owns all their state.

The blocking API and the asyncio API both hand their calls to this loop. So the state needs no
locks, a client works from any thread or event loop, and a busy application loop delays neither
retries nor lease renewals. It also keeps grpc.aio on one loop, which is all that it supports well.
"""

import asyncio
import functools
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, ParamSpec, TypeVar

from .errors import NotApplied

P = ParamSpec("P")
T = TypeVar("T")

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
    _pid = os.getpid()
    with _lock:
        if _loop is None:
            _loop = asyncio.new_event_loop()
            threading.Thread(target=_loop.run_forever, name="huntlog", daemon=True).start()
        return _loop


def submit(call: Callable[P, Coroutine[Any, Any, T]], /, *a: P.args, **k: P.kwargs) -> Future[T]:
    loop = get()
    return asyncio.run_coroutine_threadsafe(call(*a, **k), loop)


def run(call: Callable[P, Coroutine[Any, Any, T]], /, *a: P.args, **k: P.kwargs) -> T:
    """Runs a coroutine function on the loop, and blocks until it returns."""
    if asyncio._get_running_loop() is get():
        raise RuntimeError("a blocking call in a future's callback would block the I/O thread")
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
