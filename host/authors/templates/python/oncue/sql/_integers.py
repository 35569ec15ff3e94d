"""Decides whether PostgreSQL computes an SQLAlchemy expression as an integer. SQLAlchemy also
gives the type `Integer` to expressions such as `sum(bigint)`, whose real type is `numeric`."""

from typing import Any

from sqlalchemy import types
from sqlalchemy.dialects.postgresql import DOMAIN
from sqlalchemy.sql import expression, functions, operators

# The functions whose result is always an integer.
COUNTING = frozenset(
    (
        *("array_length", "cardinality", "char_length", "count", "dense_rank", "length"),
        *("next_value", "nextval", "ntile", "octet_length", "rank", "row_number", "strpos"),
    )
)
# The functions whose result has the type of their arguments.
PRESERVING = frozenset(("abs", "coalesce", "greatest", "least", "max", "min", "mod", "nullif"))
FRACTIONAL = (types.Numeric, types.Float, DOMAIN)
# The operators that can turn integers into another numeric type.
WIDENING = (operators.truediv, getattr(operators, "pow_", None))


def _has_type(element: Any, kinds: Any) -> bool:
    return hasattr(element, "type") and issubclass(element.type._type_affinity or object, kinds)


def _is_stored(column: Any) -> bool:
    return isinstance(column.table, expression.TableClause)


def _is_opaque(source: Any) -> bool:
    """Returns whether the source of a subquery's column is only a name, as in `text().columns`."""
    is_column = isinstance(source, expression.ColumnClause)
    return is_column and not source.is_literal and not _is_stored(source)


def _is_integer_column(column: Any) -> bool:
    if column.is_literal:
        return str(column.name).lstrip("-").isdigit()
    if column.table is None or _is_stored(column):
        return not _has_type(column, types.NullType)
    return all(not _is_opaque(it) and is_integer(it) for it in column.base_columns)


def is_integer(element: Any) -> bool:
    """Returns true only if `element` certainly adds no `numeric` or float to an expression."""
    if _has_type(element, FRACTIONAL) or isinstance(element, expression.TextClause):
        return False
    if _has_type(element, types.Boolean) or isinstance(element, expression.Cast):
        return True
    if isinstance(element, expression.BindParameter):
        return not _has_type(element, types.NullType)
    if isinstance(element, expression.ColumnClause):
        return _is_integer_column(element)
    if isinstance(element, expression.ScalarSelect):
        return all(is_integer(it) for it in element.element.subquery().c)
    if isinstance(element, expression.Over):
        return is_integer(element.element)
    if isinstance(element, functions.FunctionElement):
        name = getattr(element, "name", "").lower()
        if name not in PRESERVING:
            return name in COUNTING or _has_type(element, types.Date)
    operator = getattr(element, "operator", None)
    if isinstance(element, expression.Extract) or (operator and operator in WIDENING):
        return False
    if isinstance(operator, operators.custom_op) and operator.opstring == "^":
        return False
    return all(is_integer(it) for it in element.get_children())
