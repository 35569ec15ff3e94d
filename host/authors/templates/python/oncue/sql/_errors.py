"""The exceptions of DB-API 2.0."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from componentize_py_types import Err
from wit_world.imports import postgres

T = TypeVar("T")


class Warning(Exception):
    """Required by DB-API. It is never raised."""


@dataclass(frozen=True)
class Diagnostic:
    """The fields of an error that PostgreSQL reported, under the names that psycopg gives them."""

    sqlstate: str | None = None
    message_primary: str | None = None
    message_detail: str | None = None
    message_hint: str | None = None
    table_name: str | None = None
    column_name: str | None = None
    constraint_name: str | None = None


class Error(Exception):
    """The base class of all errors. The attributes are set if PostgreSQL reported the error."""

    sqlstate: str | None = None
    """The five-character code, such as `23505` for a unique violation."""
    detail: str | None = None
    hint: str | None = None
    table: str | None = None
    column: str | None = None
    constraint: str | None = None
    diag = Diagnostic()


class InterfaceError(Error):
    """A connection or a cursor was used incorrectly."""


class DatabaseError(Error):
    """The host or PostgreSQL refused a statement."""


class DataError(DatabaseError):
    """A value is invalid or out of range."""


class OperationalError(DatabaseError):
    """The database is not granted, or a limit on time or size was exceeded."""


class IntegrityError(DatabaseError):
    """A constraint was violated."""


class InternalError(DatabaseError):
    """The transaction has failed, or PostgreSQL has an internal error."""


class ProgrammingError(DatabaseError):
    """The statement or its parameters are wrong."""


class NotSupportedError(DatabaseError):
    """The statement is not allowed in a handler, or not supported by PostgreSQL."""


# The first two characters of the SQLSTATEs that each exception stands for.
CLASSES: dict[type[Error], str] = {
    DataError: "22",
    IntegrityError: "23",
    InternalError: "24 25 2B 2D XX",
    NotSupportedError: "0A",
    OperationalError: "08 28 3B 40 53 54 55 57 58",
    ProgrammingError: "20 21 26 34 3D 3F 42 44 P0",
}


def _convert(case: postgres.Error) -> Error:
    if isinstance(case, postgres.Error_Refused):
        return NotSupportedError(case.value)
    if not isinstance(case, postgres.Error_Server):
        return OperationalError(case.value)
    fields = dict(vars(case.value))
    kinds = (kind for kind, prefixes in CLASSES.items() if case.value.sqlstate[:2] in prefixes)
    error = next(kinds, DatabaseError)(f"{fields.pop('message')} [{case.value.sqlstate}]")
    vars(error).update(fields)
    error.diag = Diagnostic(
        sqlstate=error.sqlstate,
        message_primary=case.value.message,
        message_detail=error.detail,
        message_hint=error.hint,
        table_name=error.table,
        column_name=error.column,
        constraint_name=error.constraint,
    )
    return error


def call(function: Callable[..., T], *arguments: object) -> T:
    """Calls the host, and raises its refusal as one of these exceptions."""
    try:
        return function(*arguments)
    except Err as error:
        raise _convert(error.value) from None
