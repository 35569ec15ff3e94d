"""Connections and cursors. A connection's transaction is a savepoint in the host's transaction."""

import itertools
import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Self

from wit_world.imports import postgres

from .._values import optional, required
from ._errors import InterfaceError, ProgrammingError, call
from ._placeholders import Parameters, number
from ._settings import Settings, changes_of, forget_settings, may_use_tables, sets_savepoint
from ._values import checked_text, from_field, to_parameter

Row = tuple[Any, ...]
Description = tuple[str, int, None, None, None, None, None]

# The connections that have an open transaction, each with its pool's proxy or None. The proxy must
# stay alive, because its garbage collection would roll back a transaction that the handler forgot
# to commit, and the message would then commit without the changes.
_in_transaction: dict["Connection", object] = {}


class Connection:
    """A handle to a database. Creating one is free, because the host owns the real connections."""

    def __init__(self, database: str | None = None, *, autocommit: bool = False) -> None:
        self.database = optional(database, str, "database")
        self._autocommit = autocommit
        self.closed = False
        self.parse_json: Callable[[str], Any] = json.loads
        self._has_only_read = True
        self._settings = Settings(self.database)
        # A weak reference to the proxy through which a pool has handed out this connection.
        self._pool_proxy: Callable[[], object] = lambda: None

    @property
    def autocommit(self) -> bool:
        """Whether statements run directly in the unit of work, without a nested transaction."""
        return self._autocommit

    @autocommit.setter
    def autocommit(self, value: bool) -> None:
        # Later statements would join the open transaction, and `close` would discard them.
        if value and not self._autocommit and self in _in_transaction:
            raise ProgrammingError(
                "autocommit cannot be turned on in a transaction; call commit() or rollback() first"
            )
        self._autocommit = value

    def cursor(self) -> "Cursor":
        self._check_open()
        return Cursor(self)

    def execute(self, statement: str, parameters: Parameters | None = None) -> "Cursor":
        """Runs a statement on a new cursor, and returns the cursor."""
        return self.cursor().execute(statement, parameters)

    def commit(self) -> None:
        """Keeps the changes. They take effect when the message commits."""
        self._check_open()
        if self in _in_transaction:
            # After a failed statement this raises, and the transaction stays open for `rollback`.
            call(postgres.commit, self.database)
            del _in_transaction[self]

    def rollback(self) -> None:
        """Discards the changes since the last `commit`, and recovers from a failed statement."""
        if self in _in_transaction:
            call(postgres.rollback, self.database)
            self._settings.rollback()
            del _in_transaction[self]

    def close(self) -> None:
        """Closes the connection, and discards changes that are not committed."""
        self.rollback()
        self.closed = True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, raised: type[BaseException] | None, *_: object) -> None:
        """Commits unless the block raised, and closes the connection."""
        try:
            if raised is None and not self.closed:
                self.commit()
        finally:
            self.close()

    def _check_open(self) -> None:
        if self.closed:
            raise InterfaceError("the connection is closed")

    def _check_alone(self) -> None:
        """Refuses to run inside another connection's transaction, whose rollback would undo it."""
        for other in _in_transaction:
            if None in (self.database, other.database) or self.database == other.database:
                raise InterfaceError(
                    "another connection has an open transaction, and all connections to a database "
                    "share one session; commit or close it first. If the two use different "
                    "databases, pass each database's name to connect"
                )

    def _run(self, statement: str, parameters: Parameters | None) -> postgres.Rows:
        self._check_open()
        statement = checked_text(required(statement, str, "statement"))
        text, values = (statement, []) if parameters is None else number(statement, parameters)
        converted = [to_parameter(value) for value in values]
        if not (changes := changes_of(text, values)) or may_use_tables(text):
            self._settings.check(ignored=[it.name for it in changes])
        if self not in _in_transaction:
            self._check_alone()
            if not self.autocommit:
                call(postgres.begin, self.database)
                self._settings.begin()
                _in_transaction[self] = self._pool_proxy()
                self._has_only_read = True
            elif sets_savepoint(text):
                # A rollback to this savepoint would also undo the work of other connections.
                raise ProgrammingError(
                    "SAVEPOINT can only be used in a transaction; turn autocommit off first"
                )
        self._has_only_read &= text.lstrip()[:6].upper().startswith(("SELECT", "SHOW"))
        rows = call(postgres.query, self.database, text, converted)
        for change in changes:
            self._settings.record(change)
        return rows


class Cursor:
    """Runs statements and holds the rows of the latest one."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.arraysize = 1
        self.closed = False
        self.description: list[Description] | None = None
        self.rowcount = -1
        self._rows: Iterator[Row] = iter(())

    def execute(self, statement: str, parameters: Parameters | None = None) -> Self:
        """Runs one statement. Its placeholders are `%s`, or `%(name)s` for a dictionary."""
        if self.closed:
            raise InterfaceError("the cursor is closed")
        self.description, self.rowcount = None, -1
        result = self.connection._run(statement, parameters)
        columns, parse = result.columns, self.connection.parse_json
        self._rows = iter(
            [tuple(map(from_field, row, columns, itertools.repeat(parse))) for row in result.rows]
        )
        if columns:
            self.description = [(it.name, it.type_oid, *(None,) * 5) for it in columns]
        self.rowcount = result.affected
        return self

    def executemany(self, statement: str, parameter_sets: Iterable[Parameters]) -> None:
        """Runs a statement once for each set of parameters."""
        self.rowcount = sum(self.execute(statement, each).rowcount for each in parameter_sets)
        self.description = None

    def __iter__(self) -> Iterator[Row]:
        if self.closed:
            raise InterfaceError("the cursor is closed")
        if self.description is None:
            raise ProgrammingError("the last statement returned no rows to fetch")
        return self._rows

    def fetchone(self) -> Row | None:
        return next(iter(self), None)

    def fetchmany(self, size: int | None = None) -> list[Row]:
        return list(itertools.islice(self, size or self.arraysize))

    def fetchall(self) -> list[Row]:
        return list(self)

    def setinputsizes(self, *sizes: object) -> None:
        """Does nothing, as DB-API allows."""

    def setoutputsize(self, size: int, column: int | None = None) -> None:
        """Does nothing, as DB-API allows."""

    def close(self) -> None:
        self.closed, self._rows = True, iter(())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def finish_transactions() -> None:
    """Ends the open transactions before the unit of work commits. Raises if one has changes,
    because it is unknown whether the handler meant to keep them."""
    for connection in reversed(list(_in_transaction)):
        if not connection._has_only_read:
            raise InterfaceError(
                "a database transaction has changes that are not committed; "
                "call commit() or rollback() before the handler returns"
            )
        connection.commit()
    forget_settings()


def forget_transactions() -> None:
    """Notes that the host rolls back the unit of work, and with it all open transactions."""
    forget_settings()
    _in_transaction.clear()
