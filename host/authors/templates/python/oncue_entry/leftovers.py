"""Keeps asyncio work that outlives its unit of work from acting in a later unit.

Each task and callback belongs to the unit of the code that created it, whatever wakes it. Only the
task that ends a unit, and the tasks that await that task, continue in the next unit. Code outside
an event loop always belongs to the current unit.

A callback's unit is in the context that asyncio copies at registration. A task's unit is in a
table, because tasks may share a context. A synchronous call, even through `Context.run`, belongs
to the unit of its caller."""

import asyncio
import sys
import weakref
from collections.abc import Callable, Iterable
from contextvars import Context, ContextVar, copy_context
from typing import Any

import componentize_py_runtime

from . import unfinished

# The modules whose calls are part of the unit of work.
_TRANSACTIONAL = {
    f"wit_world.imports.{name}"
    for name in "atomics batch exchanges jobs postgres queues state_expiry unit_of_work".split()
} | {"wit_world.imports.wasi_keyvalue_store"}
_TASKS = (asyncio.Task, vars(asyncio.tasks)["_PyTask"])
# A number that is never the current unit's.
_ENDED = -1

_runtime: Any = componentize_py_runtime
_call_import = _runtime.call_import
_run_handle = vars(asyncio.Handle)["_run"]
_current = 0
_unit = ContextVar("oncue_unit", default=0)
_task_units: weakref.WeakKeyDictionary[Any, int] = weakref.WeakKeyDictionary()
# The running task or callback, if its unit has ended.
_leftover: object = None


def _refuse(*arguments: Any) -> Any:
    if sys._getframe(1).f_globals.get("__name__") not in _TRANSACTIONAL:
        return _call_import(*arguments)
    error = RuntimeError(
        "a task or callback outlived its unit of work and tried to act in a later one; "
        "start and await it within each unit, even if it is cancelled, "
        f"or let the task that commits make the call: {_leftover!r}"
    )
    # Catching it must not let a later commit pass.
    unfinished.errors.append(error)
    raise error


def _run_as(unit: int, work: object, function: Callable[..., object], argument: object) -> None:
    global _leftover
    if unit != _current:
        _leftover, _runtime.call_import = work, _refuse
    try:
        function(argument)
    finally:
        _leftover, _runtime.call_import = None, _call_import


def _unit_of(task: Any) -> int:
    # `asyncio.Task()` bypasses `create_task`, so only its context has its unit at first.
    return _task_units.setdefault(task, task.get_context().get(_unit, 0))


def _run(handle: Any) -> None:
    """Replaces `Handle._run` once a loop has outlived a unit."""
    context, task = handle._context, getattr(handle._callback, "__self__", None)
    if not isinstance(task, _TASKS):
        _run_as(context.get(_unit, 0), handle, _run_handle, handle)
        return
    unit = _unit_of(task)
    context.run(_unit.set, unit)
    _run_as(unit, task, _run_handle, handle)
    # Other work that shares the context must not inherit the task's unit.
    context.run(_unit.set, _ENDED)


def run_callback(context: Context, callback: Callable[[], None]) -> None:
    """Calls a callback in the context and the unit of its registration."""
    _run_as(context.get(_unit, 0), callback, context.run, callback)


def mark() -> int:
    """Records the running code's unit in the current context, and returns the unit."""
    unit = _current if _leftover is None else _ENDED
    if _current:
        _unit.set(unit)
    return unit


def capture() -> Context:
    """Returns a context for callbacks that belong to the running code's unit."""
    mark()
    return copy_context()


def with_awaiters(tasks: Iterable[Any]) -> set[Any]:
    """Returns `tasks`, and the futures and tasks that await them at any depth."""
    seen: set[Any] = set()
    pending = list(tasks)
    while pending:
        if (future := pending.pop()) not in seen:
            seen.add(future)
            pending.extend(future._asyncio_awaited_by or ())
    return seen


def _carry_over(task: object, ended: int) -> None:
    """Moves a task, and those that await it at any depth, from `ended` to the current unit."""
    for future in with_awaiters([task] if task else []):
        if isinstance(future, _TASKS) and _unit_of(future) == ended:
            _task_units[future] = _current


def adopt(task: asyncio.Task[Any], unit: int) -> None:
    """Assigns a new task to `unit`, which `mark` returned before the task was created."""
    if _current:
        _task_units.setdefault(task, unit)
        if _leftover is None and unit != _current:
            # The task started eagerly and ended the unit, as a function of its creator might have.
            _carry_over(asyncio.current_task(task.get_loop()), unit)


def end_unit(loops: Iterable[Any]) -> None:
    """Starts the next unit. Without an open loop, no work can outlive this one."""
    global _current
    loops = [loop for loop in loops if not loop.is_closed()]
    if not loops or _leftover is not None:
        return
    asyncio.Handle._run = _run  # type: ignore[method-assign, assignment]
    running = [task for loop in loops if (task := asyncio.current_task(loop))]
    for loop in loops:
        for task in asyncio.all_tasks(loop):
            _unit_of(task)
    _current += 1
    for task in running:
        _task_units[task] = _current - 1
        _carry_over(task, _current - 1)
    mark()
