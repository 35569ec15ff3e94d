"""Corrects the silent differences of the interpreter's SQLite. Its random number generator starts
from the same seed in every instance, and it was compiled without local time or a shared cache."""

import _sqlite3
import functools
import os
import sys
from typing import Any

_NativeConnection = _sqlite3.Connection
_native_connect = _sqlite3.connect
# This connection keeps the built-in functions that the other connections override.
_native = _NativeConnection(":memory:", check_same_thread=False)

# The number of arguments that each date function takes before its modifiers.
_DATE_FUNCTIONS = {"date": 1, "datetime": 1, "julianday": 1, "strftime": 2, "time": 1}
_DATE_FUNCTIONS |= {"unixepoch": 1}
# Each number of modifiers has its own override, because a variadic override would also slow down
# the calls that have no modifier.
_MAX_MODIFIERS = 16
# The index of `factory` among the arguments of `connect`.
_FACTORY_INDEX = 5


def _random() -> int:
    return int.from_bytes(os.urandom(8), signed=True)


def _randomblob(length: object) -> bytes:
    if not isinstance(length, int):
        (length,) = _native.execute("SELECT ifnull(CAST(? AS INTEGER), 0)", (length,)).fetchone()
        return _randomblob(length)
    return os.urandom(max(length, 1))


def _date_in_utc(query: str, first_modifier: int, *arguments: object) -> Any:
    values = list(arguments)
    for index in range(first_modifier, len(values)):
        if isinstance(value := values[index], str) and value.lower() in ("localtime", "utc"):
            # The modifier is replaced, not removed, because the position of the others matters.
            values[index] = "+0 seconds"
    return _native.execute(query, values).fetchone()[0]


_DATE_OVERRIDES = [
    (name, count, functools.partial(_date_in_utc, f"SELECT {name}({','.join('?' * count)})", first))
    for name, first in _DATE_FUNCTIONS.items()
    for count in range(first + 1, first + 1 + _MAX_MODIFIERS)
]


class Connection(_NativeConnection):
    """Replaces `sqlite3.Connection`, which is immutable."""

    def __init__(self, database: Any, *args: Any, **options: Any) -> None:
        name = os.fsdecode(database)
        if name.startswith("file:") and "cache=shared" in name.partition("?")[2].split("&"):
            raise _sqlite3.NotSupportedError(
                f"{name!r} asks for a shared cache, which a handler's SQLite lacks; "
                "to share a database between connections, open file:/NAME?vfs=memdb"
            )
        super().__init__(database, *args, **options)
        define = super().create_function
        define("random", 0, _random)
        define("randomblob", 1, _randomblob)
        for name, count, function in _DATE_OVERRIDES:
            # Indexes and generated columns accept only deterministic functions.
            define(name, count, function, deterministic=True)


def _connect(*args: Any, **options: Any) -> Any:
    if len(args) <= _FACTORY_INDEX:
        options.setdefault("factory", Connection)
    return _native_connect(*args, **options)


def install() -> None:
    """Replaces `Connection` and `connect` before the package `sqlite3` imports them."""
    for module in (_sqlite3, sys.modules["sqlite3.dbapi2"]):
        vars(module).update(Connection=Connection, connect=_connect)
