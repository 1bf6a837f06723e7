"""The Python client of huntlog, a replicated event log for treasure hunts.

Start with `Client`, or `AsyncClient` for asyncio, and build events with `huntlog.events`.
The generated messages and stubs of the whole gRPC API are in `huntlog.v1`.
"""

import os

# With grpc.aio, gRPC's fork handlers crash about one child in ten, even one that makes no call.
# grpcio 1.80 reads this variable when it is imported.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

from . import events
from .blocking import Client, Producer, Reader, Worker
from .client import AsyncClient
from .errors import Cut, Error, NotApplied, OutcomeUnknown
from .events import Outcome
from .handler import Delivery, Park, Retry, Unavailable
from .producer import AsyncProducer
from .reader import AsyncReader
from .track import Track
from .v1.event_pb2 import CommittedEvent, Event
from .v1.event_service_pb2 import ExpectedRevision
from .v1.hunt_service_pb2 import Moment
from .worker import AsyncWorker

__all__ = [
    "AsyncClient",
    "AsyncProducer",
    "AsyncReader",
    "AsyncWorker",
    "Client",
    "CommittedEvent",
    "Cut",
    "Delivery",
    "Error",
    "Event",
    "ExpectedRevision",
    "Moment",
    "NotApplied",
    "Outcome",
    "OutcomeUnknown",
    "Park",
    "Producer",
    "Reader",
    "Retry",
    "Track",
    "Unavailable",
    "Worker",
    "events",
]
