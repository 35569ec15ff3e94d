"""Work that a handler began and Python would drop with a warning at most."""

import gc
import importlib
import sys
import warnings
import weakref
from collections.abc import Callable, Iterator
from functools import partial
from itertools import compress
from types import CoroutineType
from typing import Any

# What went wrong in this call where nobody could catch it.
errors: list[BaseException] = []
# The errors that a task, callback or future raised, as opposed to work that is only unfinished.
failures: list[BaseException] = []
# Called when the handler raises; they report the exceptions that were never retrieved to `fail`.
failure_checks: list[Callable[[], None]] = []
# Called at the end of each unit of work, and at the end of the call; they add to `errors`.
unit_checks: list[Callable[[], None]] = []
call_checks: list[Callable[[], None]] = []
# Called when a unit of work is rolled back.
on_rollback: list[Callable[[], None]] = []
# Coroutines that an event loop answers for.
scheduled: weakref.WeakSet[Any] = weakref.WeakSet()


def instances(kind: type) -> Iterator[Any]:
    """The objects of a class that were made since the snapshot and still exist."""
    objects = gc.get_objects()
    return compress(objects, map(kind.__subclasscheck__, map(type, objects)))


def fail(error: BaseException) -> None:
    """Records an exception that the handler never received. It overrides a deferral."""
    errors.append(error)
    failures.append(error)


def log_discarded(error: BaseException, reason: str) -> None:
    """Logs an exception that the handler never receives and that does not fail the message."""
    print(f"discarded an exception because {reason}: {error!r}", file=sys.stderr)


def _never_awaited(coroutine: CoroutineType) -> None:
    name = coroutine.__qualname__
    errors.append(RuntimeError(f"{name}() was never awaited, so its work is not done; await it"))


def check_coroutines() -> None:
    """Finds those that Python does not warn of, because something still refers to them."""
    for it in instances(CoroutineType):
        if not (it.cr_running or it.cr_suspended or it.cr_frame is None or it in scheduled):
            _never_awaited(it)


def _raise_first(checks: list[Callable[[], None]]) -> None:
    # Garbage in a reference cycle may have a `finally` block or a `__del__` method that puts.
    # The snapshot's objects are frozen, so only newer ones are examined.
    gc.collect()
    for check in checks:
        check()
    if errors:
        # It stays in the list: catching it must not let a later commit pass.
        raise errors[0]


def _end_unit(end: Callable[[], None]) -> None:
    _raise_first(unit_checks)
    end()


def _rolled_back() -> None:
    for notify in on_rollback:
        notify()


def _back_out(backout: Callable[[], None]) -> None:
    _rolled_back()
    _end_unit(backout)


def guard_units() -> None:
    """Makes `commit` and `backout` refuse a unit with such work."""
    try:
        unit = vars(importlib.import_module("wit_world.imports.unit_of_work"))
    except ModuleNotFoundError:
        # Only trigger style has them.
        return
    unit["commit"] = partial(_end_unit, unit["commit"])
    unit["backout"] = partial(_back_out, unit["backout"])


class Watch:
    """Around one call of the handler: raises the first such error, if nothing else was raised."""

    def __enter__(self) -> None:
        # The interpreter calls this whatever the filters of warnings say.
        vars(warnings)["_warn_unawaited_coroutine"] = _never_awaited

    def __exit__(self, raised: type[BaseException] | None, *_: object) -> None:
        if raised is None:
            _raise_first(call_checks + unit_checks)
        else:
            # The exception may be a deferral, and the rollback forgets failed futures.
            for check in failure_checks:
                check()
            _rolled_back()
