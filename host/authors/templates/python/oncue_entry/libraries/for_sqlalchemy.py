"""Registers the dialect `postgresql+oncue` with SQLAlchemy."""

import importlib

from sqlalchemy.dialects import registry


def install() -> None:
    importlib.import_module("oncue.sql.dialect")
    registry.register("postgresql.oncue", "oncue.sql.dialect", "Dialect")
