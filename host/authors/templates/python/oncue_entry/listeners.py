"""Finds listeners that a library would keep from both imports of a project, and that `stale` cannot
disable because the project does not define them. An example is `partial(put, "audit")`.

A library may replace a callable, ignore a duplicate or only cache it. So the build imports the
project once more, and fails only if the library then holds more copies."""

import gc
import sys
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from types import BuiltinFunctionType, FrameType, FunctionType, MethodType
from typing import Any

from . import imports

# The callables that the project passed to a library, by name, with the place of the first call.
_passed: dict[str, str] = {}


def _module(kind: type) -> str:
    name = vars(kind).get("__module__")
    return name if isinstance(name, str) else ""


def _name(value: Any) -> str | None:
    """Returns a name that is the same in each import, or None if this is not a foreign callable."""
    # `isinstance` would consult `__class__`, which makes a lazy proxy load its target.
    while issubclass(type(value), (partial, MethodType)):
        value = value.__func__ if type(value) is MethodType else value.func
    if not callable(value) or issubclass(type(value), type):
        return None
    if type(value) in (FunctionType, BuiltinFunctionType):
        module, name = value.__module__, value.__qualname__
    else:
        module, name = _module(type(value)), type(value).__qualname__
    if module in imports.own:
        return None
    return f"{module}.{name}" if module else str(name)


def note_call(frame: FrameType) -> None:
    """Records the callables among the arguments, if the project is calling a library."""
    caller = frame.f_back
    if caller is None or caller.f_globals.get("__name__") not in imports.own:
        return
    if frame.f_globals.get("__name__") in imports.own:
        return
    file = caller.f_code.co_filename.removeprefix(imports.PROJECT)
    for given in list(frame.f_locals.values()):
        items = given.values() if type(given) is dict else given
        for value in items if type(given) in (dict, list, tuple) else (given,):
            if name := _name(value):
                _passed.setdefault(name, f"{file}:{caller.f_lineno}")


def _entries(holder: Any) -> Iterable[Any]:
    """Returns the entries of a collection that can grow with each registration."""
    if issubclass(type(holder), dict):
        # A second registration under the same string would replace the first.
        return [it for it in dict.items(holder) if type(it[0]) is not str]
    return gc.get_referents(holder) if issubclass(type(holder), (list, set, deque)) else ()


def _listeners(holders: Iterable[object]) -> Iterator[str]:
    for holder in holders:
        for entry in _entries(holder):
            for value in entry if type(entry) is tuple else (entry,):
                name = _name(value)
                # The project may append a function of the kit to a library's list directly.
                if name and (name in _passed or name.startswith("oncue.")):
                    yield name


def _held_by_libraries() -> Iterator[object]:
    """Yields what modules refer to, except through the discarded classes and functions."""
    pending: list[Any] = list(sys.modules.values())
    seen = set()
    while pending:
        it = pending.pop()
        if id(it) in seen or not gc.is_tracked(it):
            continue
        seen.add(id(it))
        if type(it) is FunctionType:
            module = it.__globals__.get("__name__")
        else:
            module = _module(it if issubclass(type(it), type) else type(it))
        if module not in imports.own:
            yield it
            pending += gc.get_referents(it)


def check(import_and_discard: Callable[[], None]) -> None:
    """Fails the build if another import of the discarded project adds a copy of a listener."""
    gc.unfreeze()
    # This search needs much less time and memory than following references, so it comes first.
    if any(_listeners(gc.get_objects())) and (before := Counter(_listeners(_held_by_libraries()))):
        import_and_discard()
        for name in Counter(_listeners(_held_by_libraries())) - before:
            error = RuntimeError(
                f"{_passed.get(name, 'the project')} registers {name} with a library, which would "
                "call it twice: the project reads the time, the environment or random numbers at "
                "import, so each instance imports it again; read those within handle"
            )
            # build.sh shows the lines that begin with "error:".
            error.add_note(f"error: {error}")
            raise error
    gc.freeze()
