"""Rewrites the placeholders `%s` and `%(name)s` as PostgreSQL's `$1`, by the rules of psycopg."""

import re
from collections.abc import Mapping, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from ._errors import ProgrammingError
from ._positions import Position, positions_in
from ._values import Json

Parameters = Sequence[Any] | Mapping[str, Any]
PLACEHOLDER = re.compile(r"%(?:\(([^)]*)\))?(.?)", re.DOTALL)
# The types of a list's elements. If a list has several of them, the earliest is used.
ELEMENT_TYPES = "jsonb numeric int8 int4 bool bytea date interval time uuid".split()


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
        # Other arrays are cast only in some positions; see `_type_at`.
        case list() | tuple():
            types = {_type_of(item) for item in value if isinstance(item, (datetime, time))}
            widest_first = ("timestamptz", "timestamp", "timetz")
            return next((f"{it}[]" for it in widest_first if it in types), None)
    return None


def _usual_type(value: object) -> str | None:
    """Returns the SQL type that a document or a list has in most positions. Like a string, a list
    of strings has none, because it may be the text form of any type."""
    if isinstance(value, (dict, Json)):
        return "jsonb"
    if not isinstance(value, (list, tuple)):
        return None
    items = (item for item in value if item is not None)
    types = {"jsonb" if isinstance(it, (dict, Json)) else _type_of(it) for it in items}
    return next((f"{it}[]" for it in ELEMENT_TYPES if it in types and None not in types), None)


def _type_at(position: Position, usual_type: str) -> str | None:
    """Returns the SQL type of a document or a list, which PostgreSQL could read as text."""
    if not usual_type.startswith("jsonb"):
        # Operators like @> need the column's exact type on both sides.
        return None if position is Position.COMPARED else usual_type
    # A json column keeps the order of its keys, and PostgreSQL converts json for a jsonb column.
    if position in (Position.ASSIGNED, Position.CAST):
        return usual_type.replace("jsonb", "json")
    return usual_type


def number(statement: str, parameters: Parameters) -> tuple[str, list[Any]]:
    """Returns the statement with numbered placeholders, and the values in that order."""
    # A set has no order, so its values would reach the wrong placeholders.
    if isinstance(parameters, (str, bytes)) or not isinstance(parameters, (Sequence, Mapping)):
        raise ProgrammingError("the parameters must be a tuple, a list or a dictionary")
    # A name gets one number for each of its casts, because a parameter has only one type.
    numbers: dict[tuple[Any, str | None], int] = {}
    positions: dict[int, Position] | None = None
    values: Mapping[Any, Any]
    values = parameters if isinstance(parameters, Mapping) else dict(enumerate(parameters))

    def replace(found: re.Match[str]) -> str:
        nonlocal positions
        name, kind = found.groups()
        if found[0] == "%%":
            return "%"
        if kind != "s":
            raise ProgrammingError(f"{found[0]!r} is not a placeholder; write a percent sign as %%")
        if (name is not None) != isinstance(parameters, Mapping):
            raise ProgrammingError("use %s with a sequence, and %(name)s with a dictionary")
        key: Any = len(numbers) if name is None else name
        value = values.get(key)
        sql_type = _type_of(value)
        if not sql_type and (usual_type := _usual_type(value)):
            positions = positions_in(statement) if positions is None else positions
            sql_type = _type_at(positions.get(found.start(), Position.OTHER), usual_type)
        placeholder = f"${numbers.setdefault((key, sql_type), len(numbers) + 1)}"
        return f"({placeholder}::{sql_type})" if sql_type else placeholder

    numbered = PLACEHOLDER.sub(replace, statement)
    if isinstance(parameters, Mapping):
        if missing := [name for name, _ in numbers if name not in parameters]:
            raise ProgrammingError(f"no parameter is given for the placeholders {missing}")
        return numbered, [parameters[name] for name, _ in numbers]
    if len(numbers) != len(parameters):
        counts = f"{len(numbers)} placeholders, but {len(parameters)} parameters are given"
        raise ProgrammingError(f"the statement has {counts}")
    return numbered, list(parameters)
