"""Turns the appends that fit the schema into ones that reach the rules of a running hunt."""

from __future__ import annotations

import uuid
from typing import Any

import schemathesis

COMMON = {"hunt", "player", "occurred_at"}
# These kinds would end the play, or need a hunt that does not exist.
ELSEWHERE = {"hunt_created", "hunt_paused", "hunt_finished", "hunt_cancelled"}
OF_PLAYERS = ("player_", "points_", "attempts_", "clue_attempted", "hint_", "treasure_")


def aimed(event: Any) -> Any:
    kinds = [name for name, value in event.items() if name not in COMMON and value is not None]
    if not kinds:
        return event
    kind = kinds[0]
    player = {"player": "team-001"} if kind.startswith(OF_PLAYERS) else {}
    hunt = uuid.uuid4().hex if kind in ELSEWHERE else "pier"
    return {"hunt": hunt, kind: event[kind], **player}


@schemathesis.hook
def before_call(_: schemathesis.HookContext, case: schemathesis.Case[Any], kwargs: object) -> None:
    if case.method == "POST" and case.meta and case.meta.generation.mode.is_positive:
        # Generated keys repeat, and would be refused as reused.
        case.headers["Idempotency-Key"] = uuid.uuid4().hex
        body = case.body
        if isinstance(body, dict):
            case.body = aimed(body)
        elif isinstance(body, list):
            case.body = [aimed(event) for event in body]


@schemathesis.hook
def before_load_schema(_: schemathesis.HookContext, raw_schema: dict[str, Any]) -> None:
    """Allows null for an event's optional fields, where the parser takes it for absent."""
    for schema in raw_schema["components"]["schemas"].values():
        # Only the schemas of events refuse unknown fields.
        if schema.get("additionalProperties") is False:
            fields = schema.get("properties", {})
            for name in fields.keys() - {"delta", *schema.get("required", [])}:
                fields[name] = {"anyOf": [fields[name], {"type": "null"}]}
