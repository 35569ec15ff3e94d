"""Values on their way to and from the host. The binding names no argument that is wrong."""

import dataclasses
import json
from datetime import timedelta
from typing import Any, NoReturn, TypeVar

T = TypeVar("T")


def required(value: T, kind: type, name: str) -> T:
    if not isinstance(value, kind):
        raise TypeError(f"{name} must be {kind.__name__}, not {type(value).__name__}")
    return value


def optional(value: T, kind: type, name: str) -> T:
    return value if value is None else required(value, kind, name)


def number(value: int | None, most: int, name: str) -> int | None:
    if value is not None and not 0 <= required(value, int, name) <= most:
        raise ValueError(f"{name} must be from 0 to {most}, not {value}")
    return value


def milliseconds(time: timedelta | None, name: str) -> int | None:
    """Rounded up; a time that has passed is 0."""
    if time is None:
        return None
    return max(0, -(required(time, timedelta, name) // timedelta(milliseconds=-1)))


def lifetime(time: timedelta | None, name: str) -> int | None:
    """Returns an expiry in milliseconds. Clamping a negative one to 0 would drop the data."""
    if time is not None and required(time, timedelta, name) < timedelta(0):
        raise ValueError(f"{name} must be 0 or more, not {time.total_seconds()} seconds")
    return milliseconds(time, name)


def _fields(value: Any) -> dict[str, Any]:
    if not dataclasses.is_dataclass(type(value)):
        raise TypeError(f"JSON cannot hold a {type(value).__name__}; convert it first")
    return dataclasses.asdict(value)


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number")


to_json = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_fields
).encode
from_json = json.JSONDecoder(parse_constant=_no_constant).decode
