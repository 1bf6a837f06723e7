"""Threads for the application's code and for DNS look-ups, which must not run on the I/O thread."""

import threading
from _queue import SimpleQueue  # gevent replaces the one in `queue`, even with real threads.
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, TypeVar

T = TypeVar("T")


class Threads:
    """A pool that grows on demand, up to `limit` threads.

    Unlike `ThreadPoolExecutor`, it works after the main thread has ended, and a call that hangs
    does not keep the process from exiting.
    """

    def __init__(self, name: str, limit: int | None = None) -> None:
        self._name, self._limit = name, limit
        self._calls: SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None] = SimpleQueue()
        self._idle = threading.Semaphore(0)
        self.started: list[threading.Thread] = []

    def submit(self, call: Callable[[], T]) -> Future[T]:
        if len(self.started) != self._limit and not self._idle.acquire(blocking=False):
            thread = threading.Thread(target=self._serve, name=self._name, daemon=True)
            thread.start()
            self.started.append(thread)
        future: Future[T] = Future()
        self._calls.put((future, call))
        return future

    def close(self) -> None:
        """Lets each thread end after its present call."""
        self._calls.put(None)

    def _serve(self) -> None:
        while item := self._calls.get():
            future, call = item
            try:
                if future.set_running_or_notify_cancel():
                    future.set_result(call())
            except BaseException as error:
                future.set_exception(error)
            self._idle.release()
        self.close()  # For the next thread.
