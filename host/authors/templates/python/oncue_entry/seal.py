"""The last steps of the build, after the project has been imported and before the snapshot."""

import gc
import importlib
import os
import random
import sys
from collections.abc import Callable
from typing import Any

import wit_world.exports
import wit_world.imports

from . import archive, exits, files, heap, immortal, imports
from .warm_up import ROUNDS

_seed = random.seed


def _seed_instance() -> None:
    """Stands in for `random.seed`, which componentize-py looks up next and calls once in each
    instance. That function would ask the host for 2.5 KB, in ten calls."""
    vars(random)["seed"] = _seed
    _seed(int.from_bytes(os.urandom(32)))


def _uses_libraries(kit_modules: set[str]) -> bool:
    """Returns whether the project has imported more than itself and what the kit imports."""
    others = {*sys.modules, *imports.compiled} - kit_modules - imports.own.keys()
    return any(not name.startswith("wit_world") for name in others)


def seal(kit_modules: set[str], end_pass: Callable[[], None], warm_up: Callable[[], None]) -> None:
    """Prepares the interpreter for running without files, and for cheap instances."""
    if _uses_libraries(kit_modules) or archive.has_requirements():
        archive.pack()
    archive.list_project()
    imports.import_encodings()
    exits.end_build()
    end_pass()
    # componentize-py imports its bindings after this, when the real files are out of reach.
    for package in (wit_world.exports, wit_world.imports):
        for name in os.listdir(package.__path__[0]):
            if name.endswith(".py") and name != "__init__.py":
                with imports.without_hooks():
                    importlib.import_module(f"{package.__name__}.{name.removesuffix('.py')}")
    # One write for each line, instead of one for each part of a `print`.
    stream: Any
    for stream in (sys.__stdout__, sys.__stderr__):
        stream.reconfigure(line_buffering=True, write_through=False)
    warm_up()
    for _ in range(ROUNDS):
        _seed_instance()
    gc.unfreeze()
    gc.collect()
    immortal.record()
    files.end_build()
    vars(random)["seed"] = _seed_instance
    gc.freeze()
    heap.fill_gaps()
    gc.freeze()
