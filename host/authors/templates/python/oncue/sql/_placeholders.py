"""Rewrites the placeholders `%s` and `%(name)s` as PostgreSQL's `$1`, by the rules of psycopg."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from ._errors import ProgrammingError

Parameters = Sequence[Any] | Mapping[str, Any]
PLACEHOLDER = re.compile(r"%(?:\(([^)]*)\))?(.?)", re.DOTALL)


def number(statement: str, parameters: Parameters) -> tuple[str, list[Any]]:
    """Returns the statement with numbered placeholders, and the values in that order."""
    if isinstance(parameters, (str, bytes)):
        raise ProgrammingError("the parameters must be a tuple, a list or a dictionary")
    numbers: dict[str | int, int] = {}

    def replace(found: re.Match[str]) -> str:
        name, kind = found.groups()
        if found[0] == "%%":
            return "%"
        if kind != "s":
            raise ProgrammingError(f"{found[0]!r} is not a placeholder; write a percent sign as %%")
        if (name is not None) != isinstance(parameters, Mapping):
            raise ProgrammingError("use %s with a sequence, and %(name)s with a dictionary")
        return f"${numbers.setdefault(len(numbers) if name is None else name, len(numbers) + 1)}"

    numbered = PLACEHOLDER.sub(replace, statement)
    if isinstance(parameters, Mapping):
        if missing := [name for name in numbers if name not in parameters]:
            raise ProgrammingError(f"no parameter is given for the placeholders {missing}")
        return numbered, [parameters[str(name)] for name in numbers]
    if len(numbers) != len(parameters):
        counts = f"{len(numbers)} placeholders, but {len(parameters)} parameters are given"
        raise ProgrammingError(f"the statement has {counts}")
    return numbered, list(parameters)
