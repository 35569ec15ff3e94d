"""Converts SQLAlchemy's ranges and multiranges to and from PostgreSQL's text form."""

import re
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from typing import Any

from sqlalchemy.dialects.postgresql import ranges

from ._errors import DataError

# The bounds of the built-in range types contain no commas, brackets or escapes.
RANGE = re.compile(r'([\[(])"?([^",]*)"?,"?([^"\])]*)"?([\])])')
# The parsers of bounds, by the prefix of the type's name.
BOUND_PARSERS: dict[str, Callable[[str], object]] = {
    "DATE": date.fromisoformat,
    "INT4": int,
    "INT8": int,
    "NUM": Decimal,
    "TS": datetime.fromisoformat,
    "TSTZ": datetime.fromisoformat,
}


def _parse(text: str, type_name: str) -> list[ranges.Range[Any]]:
    """Returns the non-empty ranges in the text of a range or a multirange."""
    try:
        parse = BOUND_PARSERS[type_name.removesuffix("RANGE").removesuffix("MULTI")]
        return [
            ranges.Range(*(parse(it) if it else None for it in ends), bounds=opening + closing)
            for opening, *ends, closing in RANGE.findall(text)
        ]
    except (KeyError, ValueError) as error:
        problem = f"Python cannot represent a value of type {type_name} ({error})"
        raise DataError(f"{problem}; cast the column to text") from None


def _format(value: object, type_name: str) -> str:
    """Returns the text of a range. Refuses a bound of which PostgreSQL would ignore a part."""
    prefix = type_name.removesuffix("RANGE").removesuffix("MULTI")
    for bound in (value.lower, value.upper) if isinstance(value, ranges.Range) else ():
        if isinstance(bound, datetime) and prefix == "DATE":
            raise DataError(f"{type_name} cannot store a bound's time of day; pass a date")
        if isinstance(bound, datetime) and prefix == "TS" and bound.utcoffset() is not None:
            raise DataError(f"{type_name} cannot store a bound's UTC offset; pass a naive datetime")
    return str(value)


class SingleRange(ranges.AbstractSingleRangeImpl[Any]):
    def bind_processor(self, dialect: Any) -> Any:
        return lambda it: _format(it, self.__visit_name__) if isinstance(it, ranges.Range) else it

    def result_processor(self, dialect: Any, coltype: object) -> Any:
        def convert(text: str | None) -> object:
            if text == "empty":
                return ranges.Range(empty=True)
            return text and _parse(text, self.__visit_name__)[0]

        return convert


class MultiRange(ranges.AbstractMultiRangeImpl[Any]):
    def bind_processor(self, dialect: Any) -> Any:
        def convert(value: object) -> object:
            if not isinstance(value, (list, tuple)):
                return value
            return "{" + ",".join(_format(it, self.__visit_name__) for it in value) + "}"

        return convert

    def result_processor(self, dialect: Any, coltype: object) -> Any:
        return lambda text: text and ranges.MultiRange(_parse(text, self.__visit_name__))
