"""Rewrites the placeholders `%s` and `%(name)s` as PostgreSQL's `$1`, by the rules of psycopg."""

import re
from collections.abc import Mapping, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from ._errors import ProgrammingError
from ._values import Json

Parameters = Sequence[Any] | Mapping[str, Any]
PLACEHOLDER = re.compile(r"%(?:\(([^)]*)\))?(.?)", re.DOTALL)
# A parameter or a quoted literal supplies no type to the other operand, unless it has a cast.
UNTYPED = r"(?:%(?:\([^)]*\))?s|'[^']*')"
OPERATOR = (
    r"\s*(?:[-<=>@&|#?!]+(?:\s*(?:all|any|some))?|is\s+(?:not\s+)?distinct\s+from"
    rf"|(?:not\s+)?(?:in|between(?:\s+symmetric)?(?:\s*{UNTYPED}\s*and)?))[\s(]*"
)
UNTYPED_BEFORE = re.compile(rf"(?i){UNTYPED}{OPERATOR}$")
UNTYPED_AFTER = re.compile(rf"(?i){OPERATOR}{UNTYPED}(?![\s)]*::)")
# The text before and after a parameter that gets its type from another operand or from a cast.
TYPED_BEFORE = re.compile(r"(?i)(?:[-<=>@&|#?]|\b(?:all|and|any|between|cast|from|in|some))$")
TYPED_AFTER = re.compile(r"(?i)\s*(?:[<=>@&|!:]|(?:between|in|is|not)\b)")
PLAIN_INSERT = re.compile(r"(?i)\s*insert\s+into\s+[^\s(]+\s*(?:\([^()]*\)\s*)?values\b")
# The number of characters on each side of a parameter that are searched for such text.
WINDOW = 1024


def _type_of(value: object) -> str | None:
    """Returns the SQL type of a parameter. Without a cast, PostgreSQL would give it the type
    of the other operand, and so round `cents / Decimal(3)` or drop a datetime's time or offset."""
    match value:
        case bool():
            return "bool"
        case int() if -(2**63) <= value < 2**63:
            return "int4" if -(2**31) <= value < 2**31 else "int8"
        # As a float8, a float would make a sum with a numeric column inexact.
        case int() | float() | Decimal():
            return "numeric"
        # Where the type is open, as in `length(%s)`, PostgreSQL would infer text.
        case bytes() | bytearray() | memoryview():
            return "bytea"
        case datetime():
            return "timestamp" if value.utcoffset() is None else "timestamptz"
        case date():
            return "date"
        case timedelta():
            return "interval"
        case time():
            return "time" if value.utcoffset() is None else "timetz"
        case UUID():
            return "uuid"
        # Other arrays are cast only in some positions; see `_list_type`.
        case list() | tuple():
            types = {_type_of(item) for item in value if isinstance(item, (datetime, time))}
            widest_first = ("timestamptz", "timestamp", "timetz")
            return next((f"{it}[]" for it in widest_first if it in types), None)
    return None


def _has_typed_operand(found: re.Match[str]) -> bool:
    """Returns whether a placeholder gets its type from another operand or from a cast."""
    start, end = found.span()
    before, after = found.string[max(start - WINDOW, 0) : start], found.string[end : end + WINDOW]
    has_left_operand = TYPED_BEFORE.search(before.rstrip("( \t\r\n")[-len(" between") :])
    if has_left_operand and not UNTYPED_BEFORE.search(before):
        return True
    return bool(TYPED_AFTER.match(after) and not UNTYPED_AFTER.match(after))


def _json_type(value: object, found: re.Match[str]) -> str | None:
    """Returns the SQL type of a document that PostgreSQL might otherwise read as text. A document
    that is inserted directly stays untyped, because a json column keeps the order of its keys."""
    if not isinstance(value, (dict, Json)) or _has_typed_operand(found):
        return None
    return None if PLAIN_INSERT.match(found.string) else "jsonb"


def _list_type(value: object, found: re.Match[str]) -> str | None:
    """Returns the SQL type of a list that PostgreSQL might otherwise read as text. A list next to a
    column stays untyped, because operators like @> need the column's exact type on both sides."""
    if not isinstance(value, (list, tuple)) or _has_typed_operand(found):
        return None
    types = {_type_of(item) for item in value if item is not None}
    widest_first = ("numeric", "int8", "int4", "bool", "bytea", "date", "interval", "time", "uuid")
    return next((f"{it}[]" for it in widest_first if it in types and None not in types), None)


def number(statement: str, parameters: Parameters) -> tuple[str, list[Any]]:
    """Returns the statement with numbered placeholders, and the values in that order."""
    # A set has no order, so its values would reach the wrong placeholders.
    if isinstance(parameters, (str, bytes)) or not isinstance(parameters, (Sequence, Mapping)):
        raise ProgrammingError("the parameters must be a tuple, a list or a dictionary")
    numbers: dict[str | int, int] = {}
    values: Mapping[Any, Any]
    values = parameters if isinstance(parameters, Mapping) else dict(enumerate(parameters))

    def replace(found: re.Match[str]) -> str:
        name, kind = found.groups()
        if found[0] == "%%":
            return "%"
        if kind != "s":
            raise ProgrammingError(f"{found[0]!r} is not a placeholder; write a percent sign as %%")
        if (name is not None) != isinstance(parameters, Mapping):
            raise ProgrammingError("use %s with a sequence, and %(name)s with a dictionary")
        key: Any = len(numbers) if name is None else name
        placeholder = f"${numbers.setdefault(key, len(numbers) + 1)}"
        value = values.get(key)
        sql_type = _type_of(value) or _list_type(value, found) or _json_type(value, found)
        return f"({placeholder}::{sql_type})" if sql_type else placeholder

    numbered = PLACEHOLDER.sub(replace, statement)
    if isinstance(parameters, Mapping):
        if missing := [name for name in numbers if name not in parameters]:
            raise ProgrammingError(f"no parameter is given for the placeholders {missing}")
        return numbered, [parameters[str(name)] for name in numbers]
    if len(numbers) != len(parameters):
        counts = f"{len(numbers)} placeholders, but {len(parameters)} parameters are given"
        raise ProgrammingError(f"the statement has {counts}")
    return numbered, list(parameters)
