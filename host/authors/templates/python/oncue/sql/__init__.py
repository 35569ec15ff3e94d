"""PostgreSQL through DB-API 2.0 (PEP 249), for the databases that the manifest grants.

    with sql.connect() as database:
        database.execute("INSERT INTO orders VALUES (%s, %s)", (order_id, amount))

`commit` and `rollback` end a nested transaction. Committed changes take effect together with the
message. For SQLAlchemy, use the URL `postgresql+oncue://`.
"""

import datetime

from ._connection import Connection, Cursor
from ._errors import (
    DatabaseError,
    DataError,
    Error,
    IntegrityError,
    InterfaceError,
    InternalError,
    NotSupportedError,
    OperationalError,
    ProgrammingError,
    Warning,
)
from ._values import Json

__all__ = [
    "Connection",
    "Cursor",
    "DataError",
    "DatabaseError",
    "Error",
    "IntegrityError",
    "InterfaceError",
    "InternalError",
    "Json",
    "NotSupportedError",
    "OperationalError",
    "ProgrammingError",
    "Warning",
    "connect",
]

apilevel = "2.0"
threadsafety = 1
paramstyle = "pyformat"


def connect(database: str | None = None, *, autocommit: bool = False) -> Connection:
    """Returns a connection to a granted database, by default the one of `grants.database`."""
    return Connection(database, autocommit=autocommit)


class _TypeGroup:
    """Equals the type code in `Cursor.description` for each of several PostgreSQL types."""

    def __init__(self, *type_ids: int) -> None:
        self._type_ids = type_ids

    def __eq__(self, other: object) -> bool:
        return other is self or other in self._type_ids

    def __hash__(self) -> int:
        return hash(self._type_ids)


BINARY = _TypeGroup(17)
DATETIME = _TypeGroup(1082, 1083, 1114, 1184, 1186, 1266)
NUMBER = _TypeGroup(20, 21, 23, 700, 701, 1700)
ROWID = _TypeGroup(26)
STRING = _TypeGroup(18, 19, 25, 1042, 1043)

Date = datetime.date
Time = datetime.time
Timestamp = datetime.datetime
DateFromTicks = datetime.date.fromtimestamp
TimestampFromTicks = datetime.datetime.fromtimestamp


def Binary(data: bytes | bytearray | memoryview) -> bytes:
    # bytes() alone would turn the integer 7 into seven zero bytes.
    return bytes(memoryview(data))


def TimeFromTicks(ticks: float) -> datetime.time:
    return TimestampFromTicks(ticks).time()
