"""An event loop for asyncio that needs no sockets: tasks and timers, within one call."""

import asyncio
import time
import weakref
from collections.abc import Callable
from typing import Any

from . import unfinished

# Tasks of this call that have not ended.
_open: set[asyncio.Task[Any]] = set()
# A loop that is dropped leaves this set, and is checked as it closes.
_loops: weakref.WeakSet[Any] = weakref.WeakSet()


class _Sleeper:
    """Takes the place of a selector: time is all that can be waited for."""

    def select(self, timeout: float | None) -> list[object]:
        if timeout is None:
            raise RuntimeError("every task waits, and nothing is left to wake one")
        if timeout > 0:
            time.sleep(timeout)
        return []


def _is_work(handle: Any) -> bool:
    """Whether a callback is more than a time-out, a cancellation or this module's bookkeeping."""
    if handle.cancelled():
        return False
    owner = getattr(handle._callback, "__self__", None)
    if isinstance(owner, asyncio.Task):
        return not owner.cancelling()
    if handle._callback is vars(asyncio.futures)["_set_result_unless_cancelled"]:
        return not handle._args[0].cancelled()
    return owner is not _open and not isinstance(owner, asyncio.Timeout)


class _Loop(asyncio.BaseEventLoop):
    _selector = _Sleeper()
    _ready: Any
    _scheduled: Any

    def __init__(self) -> None:
        super().__init__()
        _loops.add(self)

    def _process_events(self, events: list[object]) -> None:
        """There are no sockets to have events."""

    def _write_to_self(self) -> None:
        """There is no other thread to be woken by."""

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = super().create_task(coro, **options)
        unfinished.scheduled.add(coro)
        _open.add(task)
        task.add_done_callback(_open.discard)
        return task

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:
        """There are no threads, so the function runs on the loop."""

        async def call() -> Any:
            return func(*args)

        return self.create_task(call())

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        unfinished.errors.append(context.get("exception") or RuntimeError(context["message"]))

    def pending(self) -> list[asyncio.Handle]:
        """The callbacks that have yet to run, the next one first."""
        return [it for it in (*self._ready, *sorted(self._scheduled)) if _is_work(it)]

    def check(self) -> None:
        if pending := self.pending():
            problem = f"a task or timer has not ended; await or cancel it: {pending[0]!r}"
            unfinished.errors.append(RuntimeError(problem))

    def close(self) -> None:
        self.check()
        super().close()

    def run_to_end(self) -> None:
        while True:
            if tasks := asyncio.all_tasks(self):
                self.run_until_complete(asyncio.wait(tasks))
            elif pending := self.pending():
                due = pending[0].when() if isinstance(pending[0], asyncio.TimerHandle) else 0
                self.run_until_complete(asyncio.sleep(due - self.time()))
            else:
                return


def _check_unit() -> None:
    for future in unfinished.instances(asyncio.Future):
        # It has an exception that nobody has asked for.
        if future._log_traceback:
            unfinished.errors.append(future.exception())
    for loop in _loops:
        loop.check()


def _check_call() -> None:
    for task in _open:
        if not task.done() and not task.cancelling():
            unfinished.errors.append(RuntimeError(f"{task!r} has not ended; await or cancel it"))
    _open.clear()


class _Runner(asyncio.Runner):  # type: ignore[misc]
    """Runs the tasks and timers that are left instead of cancelling them, unless it has failed."""

    _loop: object

    def __exit__(self, raised: object, *_: object) -> None:
        if raised is None:
            self.close()
        else:
            super().close()

    def close(self) -> None:
        try:
            if isinstance(self._loop, _Loop):
                self._loop.run_to_end()
        finally:
            super().close()


def install() -> None:
    """Makes asyncio use this loop."""
    vars(asyncio.events).update(new_event_loop=_Loop)
    vars(asyncio.runners).update(Runner=_Runner)
    vars(asyncio).update(new_event_loop=_Loop, Runner=_Runner)
    unfinished.unit_checks.append(_check_unit)
    unfinished.call_checks.append(_check_call)
