"""Values on their way to and from the host. The binding names no argument that is wrong."""

import dataclasses
import json
from collections import Counter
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


def _data_attributes(value: Any) -> list[str]:
    """Returns the data attributes of a dataclass that has no fields, except for each `ClassVar`."""
    own = [name for name in getattr(value, "__dict__", ()) if not name.startswith("__")]
    public = [name for name in dir(value) if name[0] != "_"]
    unannotated = [name for name in public if name not in value.__dataclass_fields__]
    return own or [name for name in unannotated if not callable(getattr(value, name, None))]


def _check_dataclasses(value: Any) -> None:
    """Refuses a value that is or contains a dataclass whose whole contents would be left out."""
    if dataclasses.is_dataclass(type(value)):
        fields = dataclasses.fields(value)
        if not fields and (lost := _data_attributes(value)):
            raise TypeError(
                f"the dataclass {type(value).__name__} has no fields, so its JSON form is {{}}; "
                f"add a type annotation to {', '.join(lost)}"
            )
        value = [getattr(value, field.name) for field in fields]
    if isinstance(value, (dict, list, tuple)):
        for item in value.values() if isinstance(value, dict) else value:
            _check_dataclasses(item)


def _fields(value: Any) -> dict[str, Any]:
    if not dataclasses.is_dataclass(type(value)):
        raise TypeError(f"JSON cannot hold a {type(value).__name__}; convert it first")
    _check_dataclasses(value)
    return dataclasses.asdict(value)


def _check_keys(pairs: list[tuple[str, Any]]) -> None:
    if len(dict(pairs)) < len(pairs):
        key, _ = Counter(key for key, _ in pairs).most_common(1)[0]
        raise ValueError(
            f'two keys of a dict both become "{key}" in JSON, so one value would be lost; '
            "use only str keys, because keys are always read back as str"
        )


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number")


_encode = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_fields
).encode
_key_checker = json.JSONDecoder(object_pairs_hook=_check_keys)
from_json = json.JSONDecoder(parse_constant=_no_constant).decode


def to_json(value: object) -> str:
    text = _encode(value)
    # The encoder converts keys to strings without looking for duplicates.
    _key_checker.raw_decode(text)
    return text
