"""Ties the transactions of `oncue.sql` to the unit of work."""

from oncue.sql import Error, _connection

from .. import unfinished


def _check() -> None:
    try:
        _connection.finish_transactions()
    except Error as error:
        unfinished.errors.append(error)


def install() -> None:
    unfinished.unit_checks.append(_check)
    unfinished.on_rollback.append(_connection.forget_transactions)
