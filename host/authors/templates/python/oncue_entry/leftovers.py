"""Keeps asyncio work that outlives its unit of work from acting in a later unit.

A unit may end while a task is being cancelled, or is waiting for I/O or under a timeout. If that
event resumes the task in a later unit, the task is a leftover, and so is all work that it starts. A
task that the later unit wakes itself, such as a worker on an `asyncio.Queue`, is not a leftover.
Neither is a task that awaits the task that ends the unit."""

import asyncio
import sys
import weakref
from collections.abc import Callable
from typing import Any

import componentize_py_runtime

from . import unfinished

# The modules whose calls are part of the unit of work.
_TRANSACTIONAL = {
    f"wit_world.imports.{name}"
    for name in "atomics batch exchanges jobs postgres queues state_expiry unit_of_work".split()
} | {"wit_world.imports.wasi_keyvalue_store"}

_runtime: Any = componentize_py_runtime
# The tasks that the current unit of work has not woken.
_dormant: weakref.WeakSet[Any] = weakref.WeakSet()
_leftovers: weakref.WeakSet[Any] = weakref.WeakSet()
_is_in_leftover = False
_is_in_io = False


def _owner(handle: Any) -> asyncio.Task[Any] | None:
    owner = getattr(handle._callback, "__self__", None)
    return owner if isinstance(owner, asyncio.Task) else None


def _run_confined(handle: Any) -> None:
    """Runs a callback that an earlier unit caused, and refuses its transactional calls."""
    global _is_in_leftover
    run = vars(asyncio.Handle)["_run"]
    if task := _owner(handle):
        if task not in _dormant and task not in _leftovers:
            run(handle)
            return
        _leftovers.add(task)
    call_import = _runtime.call_import

    def guarded(*arguments: Any) -> Any:
        if sys._getframe(1).f_globals.get("__name__") not in _TRANSACTIONAL:
            return call_import(*arguments)
        error = RuntimeError(
            "a task outlived its unit of work and tried to act in a later one; "
            "await the task, even if it is cancelled, before the unit ends; "
            f"a long-lived worker must wait for its jobs without a timeout: {task or handle!r}"
        )
        # Catching it must not let a later commit pass.
        unfinished.errors.append(error)
        raise error

    _is_in_leftover, _runtime.call_import = True, guarded
    try:
        run(handle)
    finally:
        _is_in_leftover, _runtime.call_import = False, call_import


class _Handle(asyncio.Handle):
    __slots__ = ()
    _run = _run_confined


class _TimerHandle(asyncio.TimerHandle):
    __slots__ = ()
    _run = _run_confined


def _confine(handle: Any) -> None:
    handle.__class__ = _TimerHandle if isinstance(handle, asyncio.TimerHandle) else _Handle


def note_callback(handle: Any) -> None:
    """Confines a new callback if an earlier unit caused it."""
    if _is_in_leftover:
        _confine(handle)
        # `asyncio.Task()` bypasses `create_task`, but it schedules the task's first step.
        if type(handle._callback).__name__ == "TaskStepMethWrapper":
            note_task(handle._callback.__self__)
    elif _dormant and (task := _owner(handle)):
        if task in _leftovers or (_is_in_io and task in _dormant):
            _confine(handle)
        else:
            _dormant.discard(task)


def note_task(task: asyncio.Task[Any]) -> None:
    """Makes a new task a leftover if a leftover created it."""
    if _is_in_leftover:
        _dormant.add(task)
        _leftovers.add(task)


def deliver_io(callback: Callable[[], None]) -> None:
    """Calls the callback of a pollable. A dormant task that it wakes becomes a leftover."""
    global _is_in_io
    _is_in_io = True
    try:
        callback()
    finally:
        _is_in_io = False


def _with_awaiters(task: asyncio.Task[Any] | None) -> set[Any]:
    """Returns a task and the tasks that await it at any depth, also through a `TaskGroup`."""
    found: set[Any] = set()
    pending: list[Any] = [task] if task else []
    while pending:
        if (future := pending.pop()) not in found:
            found.add(future)
            pending.extend(future._asyncio_awaited_by or ())
    return found


def end_unit(loop: Any) -> None:
    """Records the tasks and callbacks that outlive the unit of work."""
    if loop.is_closed():
        return
    _dormant.update(asyncio.all_tasks(loop) - _with_awaiters(asyncio.current_task(loop)))
    for handle in (*loop._ready, *loop._scheduled):
        _confine(handle)
