"""The Python client of huntlog, a replicated event log for treasure hunts.

Start with `Client`, or `AsyncClient` for asyncio, and build events with `huntlog.events`.
The generated messages and stubs of the whole gRPC API are in `huntlog.v1`.
"""

from . import events
from .blocking import Client, Producer, Reader, Worker
from .client import AsyncClient
from .errors import (
    BatchRejected,
    Cut,
    Error,
    InvalidSelection,
    KeyReused,
    KeysFull,
    NotApplied,
    OutcomeUnknown,
    RevisionMismatch,
)
from .events import Outcome
from .handler import Delivery, Park, Retry, Unavailable
from .producer import AsyncProducer
from .reader import AsyncReader
from .track import Track
from .v1.event_pb2 import CommittedEvent, Event
from .v1.event_service_pb2 import ExpectedRevision, Stale
from .v1.hunt_service_pb2 import Moment
from .worker import AsyncWorker

__version__ = "0.16.0"

__all__ = [
    "AsyncClient",
    "AsyncProducer",
    "AsyncReader",
    "AsyncWorker",
    "BatchRejected",
    "Client",
    "CommittedEvent",
    "Cut",
    "Delivery",
    "Error",
    "Event",
    "ExpectedRevision",
    "InvalidSelection",
    "KeyReused",
    "KeysFull",
    "Moment",
    "NotApplied",
    "Outcome",
    "OutcomeUnknown",
    "Park",
    "Producer",
    "Reader",
    "Retry",
    "RevisionMismatch",
    "Stale",
    "Track",
    "Unavailable",
    "Worker",
    "events",
]
