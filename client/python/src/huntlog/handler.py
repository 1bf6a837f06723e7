"""A handler's input and its ways to fail."""

import inspect
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import ClassVar

from .v1 import group_service_pb2 as pb
from .v1.event_pb2 import CommittedEvent, Event
from .v1.event_service_pb2 import Receipt

Output = Event | Iterable[Event] | None
"""A handler's result: the events to append exactly once, together with the acknowledgement."""


@dataclass(frozen=True)
class Delivery:
    """Consecutive events of one key: one, unless the group's `key_batch` is larger."""

    events: Sequence[CommittedEvent]
    attempt: int
    """The attempt at the first event, from 1."""
    fence: int
    """Rises when the key moves to another process. A database should refuse a lower one."""
    receipt: Receipt = field(default_factory=Receipt)
    """The delivery's id and key. `receipt.replay` marks a parked event, which is out of order."""
    cancelled: threading.Event = field(default_factory=threading.Event)
    """Set when the result is no longer wanted. A thread cannot be stopped, so it should check."""


class NotDone(Exception):
    """The base of the exceptions with which a handler chooses its delivery's fate."""

    _outcome: ClassVar[pb.SettlementOutcome] = pb.SETTLEMENT_OUTCOME_RETRY

    def __init__(self, reason: str = "", delay: float | None = None) -> None:
        if delay is not None and not delay >= 0:
            raise ValueError(f"delay must be a number of seconds, not {delay}")
        super().__init__(reason)
        self.delay = delay


class Retry(NotDone):
    """The attempt has failed, as with any other exception. `delay` replaces the backoff."""


class Unavailable(NotDone):
    """A service that the handler needs is down. The attempt is not counted, and the key waits."""

    _outcome = pb.SETTLEMENT_OUTCOME_UNAVAILABLE


class Park(NotDone):
    """The event can never be handled. It is parked, and its key continues."""

    _outcome = pb.SETTLEMENT_OUTCOME_PARK


class WrongHandler(TypeError):
    """The handler does not fit the worker. That ends the worker, and is no event's fault."""


def check_handler(handler: Callable[..., object]) -> None:
    try:
        with suppress(ValueError):  # Some built-in functions have no signature.
            inspect.signature(handler, follow_wrapped=False).bind(None)
    except TypeError as error:
        raise WrongHandler(f"a handler takes one argument, the delivery: {error}") from None


def output_events(output: Output) -> list[Event]:
    events = [] if output is None else [output] if isinstance(output, Event) else list(output)
    if not all(isinstance(event, Event) for event in events):
        raise TypeError("a handler must return None, an Event or several")
    return events
