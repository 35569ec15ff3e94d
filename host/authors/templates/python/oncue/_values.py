"""Values on their way to and from the host. The binding names no argument that is wrong."""

import dataclasses
import json
import sys
from collections import Counter
from datetime import timedelta
from typing import Any, NoReturn, TypeVar

T = TypeVar("T")

_SCALARS = {str, int, float, bool, type(None)}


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


def _annotations(kind: type) -> dict[str, Any]:
    """Returns a class's own annotations, even if they use names that are not defined."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format, get_annotations

        return get_annotations(kind, format=Format.FORWARDREF)
    return dict(vars(kind).get("__annotations__", {}))


def _check_decorated(value: Any) -> None:
    """Refuses annotated attributes that are not fields because a subclass lacks `@dataclass`."""
    for kind in type(value).__mro__:
        if "__dataclass_fields__" not in vars(kind) and dataclasses.is_dataclass(kind):
            lost = [
                name
                for name, annotation in _annotations(kind).items()
                if name[0] != "_" and name not in value.__dataclass_fields__
                if "ClassVar" not in str(annotation) and hasattr(value, name)
            ]
            if lost:
                raise TypeError(
                    f"{kind.__name__} inherits from a dataclass but is not one itself, so its "
                    f"JSON form lacks {', '.join(lost)}; add @dataclass to {kind.__name__}"
                )


def _checked_values(value: Any) -> list[Any]:
    """Returns the values of a dataclass's fields. Raises if JSON would leave out its data."""
    kind, names = type(value).__name__, [field.name for field in dataclasses.fields(value)]
    _check_decorated(value)
    if not names and (lost := _data_attributes(value)):
        raise TypeError(
            f"the dataclass {kind} has no fields, so its JSON form is {{}}; "
            f"add a type annotation to {', '.join(lost)}"
        )
    mirrors_fields = isinstance(value, dict) and value.keys() == set(names)
    if names and isinstance(value, (dict, list, tuple, str, int, float)) and not mirrors_fields:
        raise TypeError(
            f"the dataclass {kind} inherits from a built-in type, and JSON cannot hold both its "
            "contents and its fields; move the contents to a field"
        )
    return [getattr(value, name) for name in names]


def _check_dict(value: dict[Any, Any]) -> None:
    """Refuses a subclass of dict that has values which the encoder does not look for."""
    # The encoder calls `items` only if the underlying dict is not empty.
    is_empty = dict.__len__(value) == 0
    has_attributes = any(name[0] != "_" for name in getattr(value, "__dict__", ()) if is_empty)
    is_lost = is_empty and (has_attributes or any(True for _ in value.items()))
    # The `items` of a web framework's multi-value dict has only one value for each key.
    if get_list := getattr(type(value), "getlist", None):
        is_lost = is_lost or any(len(get_list(value, key)) > 1 for key in value)
    if is_lost:
        raise TypeError(
            f"a {type(value).__name__} has values that a plain dict would not show, so JSON would "
            "leave them out; convert it to a plain dict first"
        )


def _check_dataclasses(root: object) -> None:
    """Refuses a value that is or contains a dataclass or dict whose data would be left out."""
    pending = [root]
    while pending:
        value = pending.pop()
        if type(value) in _SCALARS:
            continue
        if type(value) not in (dict, list) and dataclasses.is_dataclass(type(value)):
            pending += _checked_values(value)
        elif isinstance(value, (dict, list, tuple)):
            if type(value) is not dict and isinstance(value, dict):
                _check_dict(value)
            pending += value.values() if isinstance(value, dict) else value


def _fields(value: Any) -> dict[str, Any]:
    if not dataclasses.is_dataclass(type(value)):
        raise TypeError(f"JSON cannot hold a {type(value).__name__}; convert it first")
    # The encoder descends into the values. `dataclasses.asdict` would corrupt a `Counter`.
    return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}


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
    # The encoder has refused cycles, so this search ends.
    _check_dataclasses(value)
    # The encoder converts keys to strings without looking for duplicates.
    _key_checker.raw_decode(text)
    return text
