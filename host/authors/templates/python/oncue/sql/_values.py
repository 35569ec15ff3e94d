"""Converts between Python's values and those of the host's SQL interface."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from wit_world.imports import postgres as pg

from .._values import to_json
from ._errors import DataError, ProgrammingError

# PostgreSQL's default output format for an interval.
INTERVAL = re.compile(
    r"(?:([-+]?\d+) years? ?)?(?:([-+]?\d+) mons? ?)?(?:([-+]?\d+) days? ?)?"
    r"(?:([-+]?)(\d+):(\d+):(\d+)(?:\.(\d{1,6}))?)?"
)


@dataclass(frozen=True)
class Json:
    """Marks a parameter as JSON. A dictionary needs no mark, but a list would be an array."""

    value: object


def checked_text(text: str) -> str:
    """Returns the text, unless it has a lone surrogate, on which the binding would trap."""
    try:
        return text if text.isascii() else text.encode().decode()
    except UnicodeError as error:
        raise DataError(str(error)) from None


def _in_utc(value: datetime) -> datetime:
    try:
        return value.astimezone(UTC)
    except OverflowError:
        problem = "a datetime parameter is outside the years 1 to 9999 in UTC"
        raise DataError(f"{problem}; pass it as text") from None


def _scalar(value: object) -> pg.Scalar:
    match value:
        case None:
            return pg.Scalar_Null()
        case bool():
            return pg.Scalar_Boolean(value)
        case int() if -(2**63) <= value < 2**63:
            return pg.Scalar_Integer(int(value))
        case int() | Decimal():
            return pg.Scalar_Numeric(f"{Decimal(value):f}")
        case float():
            return pg.Scalar_Float(value)
        case str():
            return pg.Scalar_Text(checked_text(value))
        case bytes() | bytearray() | memoryview():
            return pg.Scalar_Bytes(bytes(value))
        case datetime() if value.utcoffset() is None:
            return pg.Scalar_Timestamp(value.isoformat())
        case datetime():
            # A column without a time zone ignores the offset.
            return pg.Scalar_Timestamptz(_in_utc(value).isoformat())
        case date():
            return pg.Scalar_Date(value.isoformat())
        case time() if value.utcoffset() is None:
            return pg.Scalar_Time(value.isoformat())
        case time():
            return pg.Scalar_Text(value.isoformat())
        case timedelta():
            # Without their own sign, the seconds take that of the days in the style sql_standard.
            seconds = f"+{value.seconds}.{value.microseconds:06}"
            return pg.Scalar_Text(f"{value.days} days {seconds} secs")
        case UUID():
            return pg.Scalar_Uuid(str(value))
        case dict() | Json():
            content = value.value if isinstance(value, Json) else value
            return pg.Scalar_Json(checked_text(to_json(content)))
        case list() | tuple():
            raise ProgrammingError(
                "an array parameter has several dimensions; "
                "pass its text form, or wrap it in sql.Json to send it as JSON"
            )
    raise ProgrammingError(f"a parameter cannot be a {type(value).__name__}; convert it to text")


def to_parameter(value: object) -> pg.Value:
    if isinstance(value, (list, tuple)):
        return pg.Value_Array([_scalar(item) for item in value])
    return pg.Value_Single(_scalar(value))


def _interval(text: str) -> timedelta:
    """Parses an interval. Like psycopg, it counts a year as 365 days and a month as 30."""
    if text.endswith("infinity"):
        raise ValueError("the interval is infinite")
    if not (found := INTERVAL.fullmatch(text)):
        raise ValueError("IntervalStyle must be postgres")
    years, months, days, sign, hours, minutes, seconds, fraction = found.groups("0")
    clock = timedelta(
        hours=int(hours),
        minutes=int(minutes),
        seconds=int(seconds),
        microseconds=int(fraction.ljust(6, "0")),
    )
    whole_days = timedelta(365 * int(years) + 30 * int(months) + int(days))
    return whole_days - clock if sign == "-" else whole_days + clock


def _time(text: str) -> time:
    """Parses a time of day. Python would read the end of the day as its start."""
    if text.startswith("24"):
        raise ValueError("the hour is 24")
    return time.fromisoformat(text)


PARSERS: dict[type, Callable[[str], object]] = {
    pg.Scalar_Date: date.fromisoformat,
    pg.Scalar_Numeric: Decimal,
    pg.Scalar_Time: _time,
    pg.Scalar_Timestamp: datetime.fromisoformat,
    pg.Scalar_Timestamptz: datetime.fromisoformat,
    pg.Scalar_Uuid: UUID,
}
# The types that arrive as text, by the ids of the type and of its array: interval and timetz.
TEXT_PARSERS: dict[int, Callable[[str], object]] = {1186: _interval, 1187: _interval}
TEXT_PARSERS |= {1266: _time, 1270: _time}


def from_field(field: pg.Value, column: pg.Column, parse_json: Callable[[str], Any]) -> Any:
    def convert(scalar: pg.Scalar) -> object:
        if isinstance(scalar, pg.Scalar_Null):
            return None
        if isinstance(scalar, pg.Scalar_Json):
            return parse_json(scalar.value)
        parse: Any = PARSERS.get(type(scalar)) or TEXT_PARSERS.get(column.type_oid)
        return parse(scalar.value) if parse else scalar.value

    try:
        if isinstance(field, pg.Value_Array):
            return [convert(item) for item in field.value]
        return convert(field.value)
    except (ValueError, OverflowError) as error:
        problem = f'Python cannot represent a value of column "{column.name}" ({error})'
        raise DataError(f"{problem}; cast the column to text") from None
