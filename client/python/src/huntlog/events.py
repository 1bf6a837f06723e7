"""Functions that build events, and the outcome of an appended event.

Events are `huntlog.v1.event_pb2.Event` messages. `event` builds any kind; the other functions
cover the kinds that a game server sends.
"""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from ._fields import convert
from .v1.definition_pb2 import HuntDefinition
from .v1.event_pb2 import Effect, Event, EventOutcome, RejectReason
from .v1.event_service_pb2 import AppendResponse

Metadata = Mapping[str, str] | None
_KINDS = frozenset(field.name for field in Event.DESCRIPTOR.oneofs_by_name["kind"].fields)


def event(
    hunt: str,
    kind: str,
    player: str = "",
    *,
    occurred_at: datetime | None = None,
    metadata: Metadata = None,
    **fields: Any,
) -> Event:
    """Builds an event of any kind, such as `event("pier", "points_adjusted", "ada", delta=-2)`."""
    if kind not in _KINDS:
        raise ValueError(f"{kind!r} is no kind of event; the kinds are {', '.join(sorted(_KINDS))}")
    content = convert(Event.DESCRIPTOR, {kind: fields, "occurred_at": occurred_at})
    return Event(hunt=hunt, player=player, metadata=metadata, **content)


def hunt_created(
    hunt: str, definition: HuntDefinition | Mapping[str, Any], *, metadata: Metadata = None
) -> Event:
    """Creates a draft. A mapping is a parsed hunt file, or has the fields of `HuntDefinition`."""
    return event(hunt, "hunt_created", metadata=metadata, definition=definition)


def hunt_opened(hunt: str) -> Event:
    return event(hunt, "hunt_opened")


def hunt_started(hunt: str) -> Event:
    return event(hunt, "hunt_started")


def hunt_finished(hunt: str) -> Event:
    return event(hunt, "hunt_finished")


def player_registered(
    hunt: str, player: str, display_name: str = "", *, metadata: Metadata = None
) -> Event:
    return event(hunt, "player_registered", player, metadata=metadata, display_name=display_name)


def clue_attempted(
    hunt: str, player: str, clue: str, answer: str, *, metadata: Metadata = None
) -> Event:
    if answer is None:  # It would be sent as "", and use up an attempt.
        raise TypeError("the answer must be text, not None")
    return event(hunt, "clue_attempted", player, metadata=metadata, clue=clue, answer=answer)


def hint_taken(hunt: str, player: str, clue: str, hint: str, *, metadata: Metadata = None) -> Event:
    return event(hunt, "hint_taken", player, metadata=metadata, clue=clue, hint=hint)


def treasure_claimed(hunt: str, player: str, treasure: str, *, metadata: Metadata = None) -> Event:
    return event(hunt, "treasure_claimed", player, metadata=metadata, treasure=treasure)


def announced(hunt: str, text: str, clue: str = "") -> Event:
    return event(hunt, "announced", text=text, clue=clue)


def custom(
    hunt: str, type: str, payload: bytes | str = b"", *, player: str = "", metadata: Metadata = None
) -> Event:
    """Carries the application's own data. Text is encoded as UTF-8."""
    data = payload.encode() if isinstance(payload, str) else payload
    return Event(
        hunt=hunt, player=player, metadata=metadata, custom={"type": type, "payload": data}
    )


class Outcome:
    """The decision of a hunt's rules on one event. A rejection is a result, not an error.

    The message's own fields would read as offset 0 for a rejected event; these are None.
    """

    __slots__ = ("message", "partition", "response")

    def __init__(
        self, partition: int, message: EventOutcome, response: AppendResponse | None = None
    ) -> None:
        self.partition = partition
        self.message = message
        # The response to the whole batch, with its `log_index` and `committed_at`.
        self.response = response or AppendResponse()

    @property
    def duplicate(self) -> bool:
        """Whether an earlier call with the same key, or a retry within this one, came first."""
        return self.response.duplicate

    @property
    def accepted(self) -> bool:
        return self.message.HasField("accepted")

    @property
    def offset(self) -> int | None:
        return self.message.accepted.offset if self.accepted else None

    @property
    def revision(self) -> int | None:
        return self.message.accepted.revision if self.accepted else None

    @property
    def effects(self) -> Sequence[Effect]:
        return self.message.accepted.effects

    def has_effect(self, name: str) -> bool:
        """Returns whether the event had an effect such as "clue_solved"."""
        if name not in Effect.DESCRIPTOR.fields_by_name:
            raise ValueError(f"{name!r} is no kind of effect")
        return any(effect.WhichOneof("effect") == name for effect in self.effects)

    @property
    def rejection(self) -> str | None:
        """The reason, such as "locked_out"; its number if it is newer than this library."""
        if self.accepted:
            return None
        reason = self.message.rejected.reason
        name = RejectReason.Name(reason) if reason in RejectReason.values() else str(reason)
        return name.removeprefix("REJECT_REASON_").lower()

    @property
    def locked_until(self) -> datetime | None:
        rejected = self.message.rejected
        return rejected.until.ToDatetime(UTC) if rejected.HasField("until") else None

    def __repr__(self) -> str:
        if not self.accepted:
            return f"<Outcome rejected: {self.rejection}>"
        effects = [effect.WhichOneof("effect") for effect in self.effects]
        return f"<Outcome accepted at {self.partition}:{self.offset}, effects {effects}>"
