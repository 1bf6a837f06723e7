"""The worker of a consumer group: it runs handlers, and appends their output."""

import asyncio
import inspect
import logging
import os
import re
import socket
import uuid
from collections.abc import AsyncIterable, Awaitable, Callable
from concurrent.futures import Future
from datetime import timedelta

from . import _limits as limits
from . import _loop
from ._cluster import Cluster
from ._config import check_timeout
from ._session import Owner, Session
from ._work_stream import Start, WorkStream
from .errors import Error
from .handler import (
    Delivery,
    NotDone,
    Output,
    Retry,
    Unavailable,
    WrongHandler,
    check_handler,
    output_events,
)
from .producer import prepare
from .v1 import group_service_pb2 as pb
from .v1.event_pb2 import Event
from .v1.event_service_pb2 import Batch, Receipt

log = logging.getLogger("huntlog")

# Starts a handler outside the I/O thread. Returns a future that is done only once the handler
# has really ended, and a function that interrupts it.
Launch = Callable[[Delivery], tuple[Future[list[Event]], Callable[[], object]]]
AsyncHandler = Callable[[Delivery], Awaitable[Output] | AsyncIterable[Event]]

# The refusals that are the handler's fault. Missing rights, for example, are the worker's.
_OUTPUT_FAULTS = ("INVALID", "SPANS_PARTITIONS")


class AsyncWorker:
    """A member of a consumer group, in all partitions. It runs once."""

    def __init__(
        self,
        cluster: Cluster,
        group: str,
        name: str | None,
        concurrency: int,
        handler_timeout: float,
    ) -> None:
        if not 1 <= concurrency <= limits.CREDIT:
            raise ValueError(f"concurrency must be 1 to {limits.CREDIT}, not {concurrency}")
        self._cluster, self._group, self._name = cluster, group, name
        self._concurrency = concurrency
        self._handler_timeout = check_timeout("handler_timeout", handler_timeout)
        self._slots = asyncio.Semaphore(concurrency)
        self._running: dict[tuple[str, str], asyncio.Future[list[Event]]] = {}
        # The handlers that still run after their timeout. They keep their key, but not their slot.
        self._overdue: set[asyncio.Future[list[Event]]] = set()
        self._fault: Exception | None = None
        self._sessions: dict[int, Session] = {}
        self._streams: list[WorkStream] = []
        self._launch: Launch | None = None
        self._is_stopping = False

    async def run(self, handler: AsyncHandler) -> None:
        """Runs `handler` in tasks of the caller's loop, until `stop` or a permanent `Error`.

        Cancellation acts like `stop`; a second one also cancels the handlers.
        """
        check_handler(handler)
        loop = asyncio.get_running_loop()

        def launch(delivery: Delivery) -> tuple[Future[list[Event]], Callable[[], object]]:
            tasks = []

            async def call() -> list[Event]:
                tasks.append(asyncio.current_task())
                if delivery.cancelled.is_set():
                    return []
                if isinstance(output := handler(delivery), AsyncIterable):
                    return output_events([event async for event in output])
                if not inspect.isawaitable(output):
                    raise WrongHandler("a blocking handler needs the worker of a Client")
                return output_events(await output)

            def interrupt() -> None:
                if not loop.is_closed():
                    loop.call_soon_threadsafe(lambda: [task and task.cancel() for task in tasks])

            return asyncio.run_coroutine_threadsafe(call(), loop), interrupt

        work = asyncio.wrap_future(_loop.submit(self._work, launch))
        try:
            await asyncio.shield(work)
        except asyncio.CancelledError:
            self.stop()
            await work
            raise

    def stop(self) -> None:
        """Lets the running handlers finish, and leaves the group. Safe in a signal handler."""
        self._is_stopping = True
        for stream in self._streams:
            _loop.get().call_soon_threadsafe(stream.stop)

    async def _work(self, launch: Launch) -> None:
        if self._launch:
            raise RuntimeError("a worker runs only once")
        self._launch = launch
        if self._name is None:
            host = re.sub(r"[^A-Za-z0-9.-]", "-", socket.gethostname())[:40]
            self._name = f"{host}-{os.getpid()}-{uuid.uuid4().hex[:8]}"
        nonce, credit = os.urandom(16), max(self._concurrency, limits.BATCH_ACKS)
        has_attached = asyncio.Event()
        await self._cluster.partitions()
        tasks: list[asyncio.Task[None]] = []
        try:
            while not self._is_stopping:
                # Each new pool adds streams.
                self._cluster.poll_pools()
                for partition in range(len(tasks), self._cluster.total):
                    attach = pb.Attach(group=self._group, partition=partition, worker=self._name)
                    attach.nonce, attach.credit, attach.announces_starts = nonce, credit, True
                    stream = WorkStream(self._cluster, attach, self._process, has_attached)
                    self._streams.append(stream)
                    tasks.append(asyncio.create_task(stream.run()))
                done, _ = await asyncio.wait(
                    tasks, timeout=limits.POOLS_INTERVAL, return_when=asyncio.FIRST_COMPLETED
                )
                if done:
                    break
            if self._is_stopping:
                self.stop()  # Another thread's call can have missed the newest streams.
            await asyncio.gather(*tasks)
            if self._fault:
                raise self._fault
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            for session in self._sessions.values():
                session.close()

    def _give_up(self, fault: Exception) -> Unavailable:
        """Leaves the group to other workers, and makes `run` raise. Returns a settlement."""
        if not self._fault:
            log.error("worker %s of %s cannot work, and leaves: %s", self._name, self._group, fault)
            self._fault = fault
            self.stop()
        return Unavailable(f"the worker has failed: {fault}", 0)

    async def _process(self, partition: int, delivery: pb.Delivery, start: Start) -> pb.Settlement:
        receipt = delivery.receipt
        try:
            if output := await self._handle(delivery, start):
                await self._append(partition, receipt, output)
            return pb.Settlement(outcome=pb.SETTLEMENT_OUTCOME_DONE)
        except Exception as error:
            # An exception's text can be personal, and no erasure removes a reason from the log.
            failure = error if isinstance(error, NotDone) else Retry(type(error).__name__)
            trace = None if failure is error else error
            place = f"{self._group} at {partition}:{receipt.first_offset}"
            log.warning("%s, attempt %d: %r", place, receipt.attempt, failure, exc_info=trace)
        reason = str(failure).encode(errors="replace")[: limits.REASON_BYTES]
        settlement = pb.Settlement(outcome=failure._outcome, reason=reason.decode(errors="ignore"))
        if failure.delay is not None:
            settlement.delay.FromTimedelta(timedelta(seconds=min(failure.delay, limits.DELAY)))
        return settlement

    async def _handle(self, message: pb.Delivery, start: Start) -> list[Event]:
        assert self._launch
        receipt = message.receipt
        key = receipt.hunt, receipt.player
        delivery = Delivery(list(message.events), receipt.attempt, receipt.fence, receipt)
        # A handler can outlive its delivery. It keeps its key until it ends.
        while earlier := self._running.get(key):
            if not (await asyncio.wait([earlier], timeout=self._handler_timeout))[0]:
                raise Unavailable("an earlier handler of this key has not ended", 0)
        await self._slots.acquire()
        try:
            await start()
            future, interrupt = self._launch(delivery)
        except BaseException as error:
            self._slots.release()
            if isinstance(error, Exception):
                raise self._give_up(error) from None
            raise
        running = self._running[key] = asyncio.wrap_future(future)
        timer = asyncio.get_running_loop().call_later(self._handler_timeout, self._abandon, running)
        running.add_done_callback(lambda _: self._release(key, running, timer))
        try:
            await asyncio.wait([running], timeout=self._handler_timeout)
        finally:
            if not running.done():
                delivery.cancelled.set()
                interrupt()
        if not running.done():
            raise Retry(f"the handler took longer than {self._handler_timeout:g} s")
        if running.cancelled() and self._is_stopping:
            raise Unavailable("the handler was cancelled because its worker ends", 0)
        if running.cancelled() or not isinstance(running.exception(), Exception | None):
            raise Retry("the handler was cancelled, or tried to exit")
        if isinstance(fault := running.exception(), WrongHandler):
            raise self._give_up(fault)
        return running.result()

    def _abandon(self, running: asyncio.Future[list[Event]]) -> None:
        self._overdue.add(running)
        self._slots.release()
        if len(self._overdue) > self._concurrency + limits.OVERDUE_HANDLERS:
            message = f"{len(self._overdue)} handlers still run after their timeout"
            self._give_up(Error(message, "HANDLERS_HUNG"))

    def _release(
        self, key: tuple[str, str], running: asyncio.Future[list[Event]], timer: asyncio.TimerHandle
    ) -> None:
        timer.cancel()
        self._running.pop(key, None)
        if running in self._overdue:
            self._overdue.remove(running)
        else:
            self._slots.release()
        if not running.cancelled():
            running.exception()  # The failure of an abandoned handler is of no interest.

    async def _append(self, partition: int, receipt: Receipt, output: list[Event]) -> None:
        """Appends the output with the acknowledgement, of which only one can ever succeed."""
        try:
            batch = Batch(events=output, acks=[receipt])
            _, append = await prepare(self._cluster, batch, self._cluster.timeout)
            session = self._sessions.get(partition)
            if session is None or session.owner.fatal:
                # The group's fences decide which process may write, so the session is taken back.
                owner = Owner(f"group/{self._group}/{self._name}")
                session = self._sessions[partition] = Session(self._cluster, partition, owner)
            session.add(append)
            outcomes = await asyncio.wrap_future(append.future)
        except Error as error:
            if rejection := error.metadata.get("reject_reason"):
                raise Retry(f"an output event was rejected: {rejection}") from None
            if error.reason in _OUTPUT_FAULTS:
                raise Retry(f"its output was refused: {error}") from None
            # The leader knows whether the delivery is acknowledged, and otherwise repeats it.
            delay = 0 if error.reason == "ACK_STALE" else None
            raise Unavailable(f"its output may not have been appended: {error}", delay) from None
        for outcome in outcomes:
            if not outcome.accepted:
                place = f"{self._group} at {partition}:{receipt.first_offset}"
                log.warning("%s: an output event was rejected: %s", place, outcome.rejection)
