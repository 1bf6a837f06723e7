"""A worker's stream to one partition: the lease, the deliveries in flight and their settlements."""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

from . import _limits as limits
from ._cluster import Backoff, Cluster
from ._stream import Stream
from .errors import Error, timed_out
from .v1 import group_service_pb2 as pb

log = logging.getLogger("huntlog")

Start = Callable[[], Awaitable[None]]
# Handles a delivery of a partition, and awaits `Start` right before it calls the handler.
Process = Callable[[int, pb.Delivery, Start], Awaitable[pb.Settlement]]


@dataclass(eq=False)
class _Job:
    delivery: pb.Delivery
    is_started: bool = False
    # The first renewal that was sent on this stream with or after the announcement of the start.
    announced_with: int | None = None
    leader_knows: asyncio.Event = field(default_factory=asyncio.Event)


class WorkStream:
    def __init__(
        self, cluster: Cluster, attach: pb.Attach, process: Process, has_attached: asyncio.Event
    ) -> None:
        self._cluster, self._attach, self._process = cluster, attach, process
        # All of a worker's streams share this, so one partition's outage does not end the others.
        self._has_attached = has_attached
        self._is_of_new_pool = has_attached.is_set()
        self._label = f"worker {attach.worker} of {attach.group}, partition {attach.partition}"
        self._jobs: dict[_Job, asyncio.Task[None]] = {}
        self._unconfirmed: deque[pb.Settlement] = deque()
        self._lease = 2 * limits.STREAM_SILENCE
        self._lease_end = 0.0
        self._lease_timer: asyncio.TimerHandle | None = None
        self._last_renewal = 0
        self._loss = pb.GroupLoss()
        self._is_stopping = False
        self._changed = asyncio.Event()
        # The state of the current stream.
        self._stream: Stream[pb.WorkResponse] | None = None
        self._is_attached = False
        self._sent = self._confirmed = 0
        self._renewals: deque[tuple[int, float]] = deque()
        self._renewal_due = self._renewal_interval = 0.0

    def stop(self) -> None:
        self._is_stopping = True
        self._drop(lambda job: not job.is_started)

    async def run(self) -> None:
        """Works until the worker has left the group, or is refused for good."""
        backoff, is_failing, since = Backoff(), False, time.monotonic()
        try:
            while True:
                try:
                    return await self._serve()
                except Error as error:
                    # A group created while a pool was being added reaches it a little later.
                    awaits_group = (
                        error.reason == "GROUP_UNKNOWN"
                        and self._is_of_new_pool
                        and time.monotonic() - since <= self._cluster.timeout
                    )
                    # A worker has no caller who could try again, so a full cluster is an outage.
                    awaits_room = error.reason == "NO_ROOM"
                    if not (error.transient or awaits_group or awaits_room):
                        raise
                    if self._is_attached and not awaits_room:
                        backoff, is_failing, since = Backoff(), False, time.monotonic()
                    elif not is_failing:
                        is_failing = True
                        log.warning("%s cannot attach, and keeps trying: %s", self._label, error)
                    if time.monotonic() - since > self._cluster.timeout:
                        if self._is_stopping and not self._jobs:
                            return log.warning("%s leaves when its lease ends", self._label)
                        if not self._has_attached.is_set():
                            raise timed_out(self._cluster.timeout, error) from None
                    await backoff.wait(error)
        finally:
            self._drop(lambda job: True)
            if self._lease_timer:
                self._lease_timer.cancel()

    async def _serve(self) -> None:
        self._is_attached, self._sent, self._confirmed = False, 0, 0
        self._renewals.clear()
        partition = self._attach.partition
        node = await self._cluster.connect(partition, self._silence_max())
        stream = Stream(self._cluster, node, partition, "GroupService/Work", pb.WorkResponse)
        self._stream, writer = stream, asyncio.create_task(self._write(stream))
        try:
            while response := await stream.read(self._silence_max(), due_in=self._renewal_interval):
                if self._stream is not stream:
                    break  # The lease has ended since this response arrived.
                self._receive(response)
            if not (writer.done() and self._stream is stream):
                raise Error("the stream has ended", transient=True)
        finally:
            self._stream = None
            writer.cancel()
            stream.cancel()

    def _silence_max(self) -> float:
        # Another node has to be found well before the lease ends.
        return min(self._lease / 2, limits.STREAM_SILENCE)

    async def _write(self, stream: Stream[pb.WorkResponse]) -> None:
        """Sends the state whenever it changes. Returns once it has asked to leave."""
        for job in self._jobs:
            job.announced_with = None
        request = self._next_request(renew=True)
        request.attach.CopyFrom(self._attach)
        request.attach.in_hand.extend(job.delivery.receipt for job in self._jobs)
        while not request.leave:
            if request.ByteSize():
                await stream.write(request)
            with suppress(TimeoutError):
                async with asyncio.timeout(self._renewal_due - time.monotonic()):
                    await self._changed.wait()
            self._changed.clear()
            request = self._next_request(renew=time.monotonic() >= self._renewal_due)
            request.leave = self._is_attached and self._is_stopping and not self._jobs
        await stream.write(request)

    def _next_request(self, renew: bool) -> pb.WorkRequest:
        unsent = list(self._unconfirmed)[self._sent - self._confirmed :]
        self._sent += len(unsent)
        request = pb.WorkRequest(settlements=unsent, stopping=self._is_stopping)
        for job in self._jobs:
            if job.is_started and job.announced_with is None:
                job.announced_with = self._last_renewal + 1
                request.started.append(job.delivery.receipt)
                renew |= job.delivery.announce_first
        if renew:
            now = time.monotonic()
            request.alive = self._last_renewal = self._last_renewal + 1
            self._renewals.append((request.alive, now))
            is_heartbeat = self._stream and self._stream.claim_heartbeat()
            longest = limits.HEARTBEAT_INTERVAL if is_heartbeat else limits.RENEWAL_INTERVAL
            self._renewal_interval = min(self._lease / 5, longest)
            self._renewal_due = now + self._renewal_interval
        return request

    def _receive(self, response: pb.WorkResponse) -> None:
        granted = response.alive
        if response.HasField("attached"):
            self._is_attached, self._attach.epoch = True, response.attached.epoch
            self._has_attached.set()
            self._lease = response.attached.lease.ToTimedelta().total_seconds()
            granted = max(granted, self._renewals[0][0])
            self._renewal_due = 0.0
            self._changed.set()
        elif not self._is_attached:
            # A renewal can be granted while the worker still joins, when its lease is unknown.
            return
        if response.HasField("loss") and response.loss != self._loss:
            self._loss = loss = response.loss
            message = "%s: retention has deleted %d unsettled offsets and %d parked events"
            log.warning(message, self._label, loss.offsets, loss.parked_events)
        if void := [refused.receipt for refused in response.refused]:
            self._drop(lambda job: job.delivery.receipt in void)
        while self._renewals and self._renewals[0][0] <= granted:
            self._extend_lease(*self._renewals.popleft())
        while self._confirmed < min(response.confirmed, self._sent):
            self._confirmed += 1
            self._unconfirmed.popleft()
        if not self._is_stopping:
            for job in map(_Job, response.deliveries):
                self._jobs[job] = asyncio.create_task(self._run_job(job))

    def _extend_lease(self, renewal: int, asked_at: float) -> None:
        # The lease counts from the request, so that it ends here before it ends on the leader.
        self._lease_end = asked_at + self._lease
        if self._lease_timer:
            self._lease_timer.cancel()
        left = self._lease_end - time.monotonic()
        self._lease_timer = asyncio.get_running_loop().call_later(left, self._lose_lease)
        for job in self._jobs:
            if job.announced_with is not None and job.announced_with <= renewal:
                job.leader_knows.set()

    def _lose_lease(self) -> None:
        log.warning("%s has lost its lease and %d deliveries", self._label, len(self._jobs))
        self._drop(lambda job: True)
        # The next stream tells the leader that nothing is in flight.
        if stream := self._stream:
            self._stream = None
            stream.cancel()

    def _drop(self, is_dropped: Callable[[_Job], bool]) -> None:
        for job in list(filter(is_dropped, self._jobs)):
            self._jobs.pop(job).cancel()
        self._changed.set()

    async def _run_job(self, job: _Job) -> None:
        async def start() -> None:
            job.is_started = True
            self._changed.set()
            if job.delivery.announce_first:
                await job.leader_knows.wait()
            # After a pause of this process, the lease's timer may not have fired yet.
            if time.monotonic() >= self._lease_end:
                self._lose_lease()
                raise asyncio.CancelledError

        settlement = await self._process(self._attach.partition, job.delivery, start)
        if self._jobs.pop(job, None):
            settlement.receipt.CopyFrom(job.delivery.receipt)
            self._unconfirmed.append(settlement)
            self._changed.set()
