"""Prints the world that `build.sh` builds against. Each imported interface adds to the cost of an
instance, so the network is left out if the project imports only modules that cannot use it."""

import ast
import os
from collections.abc import Iterator
from pathlib import Path

OFFLINE = """
    __future__ abc base64 binascii bisect calendar collections contextlib copy csv dataclasses
    datetime decimal enum fractions functools gzip hashlib heapq hmac io itertools json logging math
    oncue operator os random re secrets statistics string struct sys textwrap time typing
    unicodedata uuid zlib zoneinfo
"""
ONLINE_PARTS = {"logging.config", "logging.handlers"}


def _sources() -> Iterator[Path]:
    for folder, folders, names in os.walk(".", followlinks=True):
        folders[:] = [it for it in folders if it.isidentifier() and it != "oncue_entry"]
        if Path(folder).parts[:1] != ("oncue",):
            yield from (Path(folder, name) for name in names if name.endswith(".py"))


def _imported(source: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(source.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.level == 0:
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
        elif isinstance(node, ast.Name) and node.id == "__import__":
            yield node.id


def _may_use_network() -> bool:
    sources = list(_sources())
    offline = {*OFFLINE.split(), *(source.with_suffix("").parts[0] for source in sources)}
    try:
        names = [name.split(".") for source in sources for name in _imported(source)]
    except SyntaxError:
        # The component's Python may be newer than this one.
        return True
    return any(name[0] not in offline or ".".join(name[:2]) in ONLINE_PARTS for name in names)


if __name__ == "__main__":
    print("project-with-network" if _may_use_network() else "project")
