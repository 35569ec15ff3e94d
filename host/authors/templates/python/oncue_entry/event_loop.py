"""An event loop for asyncio that needs no sockets: tasks and timers, within one call."""

import asyncio
import time
from collections.abc import Coroutine
from typing import Any

from . import unfinished

# Tasks of this call that are not known to have ended well.
_open: dict[asyncio.Task[Any], None] = {}


class _Sleeper:
    """Takes the place of a selector: time is all that can be waited for."""

    def select(self, timeout: float | None) -> list[object]:
        if timeout is None:
            raise RuntimeError("every task waits, and nothing is left to wake one")
        if timeout > 0:
            time.sleep(timeout)
        return []


class _Loop(asyncio.BaseEventLoop):
    _selector = _Sleeper()

    def _process_events(self, events: list[object]) -> None:
        """There are no sockets to have events."""

    def _write_to_self(self) -> None:
        """There is no other thread to be woken by."""

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = super().create_task(coro, **options)
        _open[task] = None
        task.add_done_callback(_ended)
        return task

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        unfinished.errors.append(context.get("exception") or RuntimeError(context["message"]))


def _failed_unseen(task: asyncio.Task[Any]) -> bool:
    """Whether it has an exception that nobody has asked for."""
    return task._log_traceback


def _ended(task: asyncio.Task[Any]) -> None:
    if not _failed_unseen(task):
        _open.pop(task, None)


def _check_tasks() -> None:
    for task in _open:
        if not task.done() and not task.cancelling():
            unfinished.errors.append(RuntimeError(f"{task!r} has not ended; await or cancel it"))
        elif _failed_unseen(task) and (error := task.exception()):
            unfinished.errors.append(error)
    _open.clear()


async def _with_its_tasks(main: Coroutine[Any, Any, Any]) -> Any:
    answer = await main
    while others := asyncio.all_tasks() - {asyncio.current_task()}:
        await asyncio.wait(others)
    return answer


def run(main: Coroutine[Any, Any, Any], **options: Any) -> Any:
    """`asyncio.run`, but tasks that are left are run to their end instead of being cancelled."""
    return asyncio.runners.run(_with_its_tasks(main), **options)


def install() -> None:
    """Makes asyncio use this loop."""
    vars(asyncio.events).update(new_event_loop=_Loop)
    vars(asyncio).update(new_event_loop=_Loop, run=run)
    unfinished.checks.append(_check_tasks)
