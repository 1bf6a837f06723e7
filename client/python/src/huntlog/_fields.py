"""Converts the spellings of huntctl and of hunt files into values for a message's fields."""

import re
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400}
_DURATION_PART = r"([0-9]+) ?(ms|s|m|h|d) ?"


def convert(message: Any, values: Mapping[str, Any]) -> dict[str, Any]:
    """`message` is a descriptor. Its constructor refuses unknown fields and wrong types later."""
    fields = message.fields_by_name
    return {name: _value(fields[name], it) if name in fields else it for name, it in values.items()}


def check_zone(time: datetime) -> datetime:
    if time.utcoffset() is None:
        raise ValueError(f"the time {time} needs a time zone")
    return time


def _value(field: Any, value: Any) -> Any:
    kind = field.message_type and field.message_type.name
    if value is None or not (kind or field.enum_type):
        return value
    if isinstance(value, datetime):
        return check_zone(value)
    if kind and isinstance(value, Mapping):
        return convert(field.message_type, value)
    if kind and isinstance(value, list):
        return [_value(field, it) for it in value]
    if kind == "Timestamp" and isinstance(value, str):
        return check_zone(datetime.fromisoformat(value))
    if kind == "Duration" and isinstance(value, int | float):
        return timedelta(seconds=value)
    if kind == "Duration" and isinstance(value, str):
        if not re.fullmatch(f"({_DURATION_PART})+", value):
            raise ValueError(f'{field.name} must be a duration such as "1h30m", not {value!r}')
        parts = re.findall(_DURATION_PART, value)
        return timedelta(seconds=sum(int(count) * _UNIT_SECONDS[unit] for count, unit in parts))
    if field.enum_type and isinstance(value, str) and value.islower():
        return field.enum_type.values[0].name.removesuffix("UNSPECIFIED") + value.upper()
    return value
