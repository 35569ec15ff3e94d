"""Makes the exception of a task or future count as retrieved only if it is passed on.

asyncio reports an exception that was never retrieved, but some of its own functions retrieve one
and then discard it. This module recognizes those functions by name. It replaces methods of
asyncio's own classes, so that it covers every task and future, however it was created."""

import asyncio
import concurrent.futures
import contextlib
import gc
import sys
import weakref
from collections.abc import Callable, Generator
from functools import wraps
from types import FrameType
from typing import Any

from . import unfinished

_Method = Callable[..., Any]

_GATHER_CALLBACK = ("asyncio.tasks", "_done_callback")

# Failed futures of the pure-Python classes, which are not instances of `asyncio.Future`.
failed_in_python: weakref.WeakSet[Any] = weakref.WeakSet()


class _Forwarded(concurrent.futures.Future[Any]):
    """The future of `run_coroutine_threadsafe`. Reading it retrieves its task's exception."""

    source: asyncio.Future[Any]

    def result(self, timeout: float | None = None) -> Any:
        self.source.exception()
        return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        # `wait` calls this method for FIRST_EXCEPTION, but does not pass the exception on.
        if sys._getframe(1).f_globals.get("__name__") != concurrent.futures.Future.__module__:
            self.source.exception()
        return super().exception(timeout)


def _stays_unretrieved(future: Any, caller: FrameType) -> bool:
    """Returns whether a failed future must still be reported after `caller` has read it."""
    # Skip the overrides of subclasses.
    while caller.f_code.co_name == "exception" and caller.f_back:
        caller = caller.f_back
    match caller.f_globals.get("__name__"), caller.f_code.co_name:
        case "asyncio.tasks", "_done_callback" if (outer := caller.f_locals["outer"]).done():
            # `gather` has already raised. If nothing catches that exception, the message fails.
            if not isinstance(future._exception, type(outer._exception)):
                return True
            unfinished.log_discarded(future._exception, "gather() already raised one of this class")
        case "asyncio.tasks", "_done_callback" if caller.f_locals["return_exceptions"]:
            # The exception is retrieved when the result of `gather` is read.
            return True
        case "asyncio.tasks", "_on_completion":
            # `wait` only checks for FIRST_EXCEPTION.
            return True
        case "asyncio.futures", "_set_concurrent_future_state":
            destination = caller.f_locals["concurrent"]
            destination.__class__, destination.source = _Forwarded, future
            return True
    return False


def _track_exception(original: _Method) -> _Method:
    def exception(self: Any) -> Any:
        if self._log_traceback and _stays_unretrieved(self, sys._getframe(1)):
            return self._exception
        return original(self)

    return exception


def _track_cancel(original: _Method) -> _Method:
    def cancel(self: Any, msg: Any = None) -> Any:
        # Cancelling a future that has already failed clears its unretrieved exception.
        if self._log_traceback:
            unfinished.log_discarded(self._exception, "its task or future was cancelled")
        return original(self, msg)

    return cancel


def _track_failure(original: _Method) -> _Method:
    def set_exception(self: Any, exception: Any) -> None:
        original(self, exception)
        failed_in_python.add(self)

    return set_exception


def _retrieve_collected(gather: Any) -> None:
    """Retrieves the exceptions that are in the result of a `gather`, at any depth.

    The result may go to a task or a `shield` that nothing reads, so each exception is logged."""
    for child in gather._children:
        if child._log_traceback:
            print(f"gather() returned an exception: {child.exception()!r}", file=sys.stderr)
        elif child.cancelled():
            with contextlib.suppress(asyncio.CancelledError):
                child.result()
        elif isinstance(child, type(gather)) and not child.exception():
            _retrieve_collected(child)


def _read_gathered(self: Any) -> Any:
    """Returns the result of a `gather`, and so retrieves the exceptions that it collected."""
    results, caller = asyncio.Future.result(self), sys._getframe(1)
    # An enclosing `gather` retrieves them when its own result is read.
    if (caller.f_globals.get("__name__"), caller.f_code.co_name) != _GATHER_CALLBACK:
        _retrieve_collected(self)
    return results


def _await_gathered(self: Any) -> Generator[Any, None, Any]:
    # The inherited method does not call an overridden `result`.
    yield from asyncio.Future.__await__(self)
    return self.result()


def _wrap(kind: type, name: str, track: Callable[[_Method], _Method]) -> None:
    """Wraps a method if the class itself defines it."""
    # The C classes refuse `setattr`, so this writes to the dictionary behind the read-only view.
    (methods,) = gc.get_referents(vars(kind))
    if original := methods.get(name):
        methods[name] = wraps(original)(track(original))


def install() -> None:
    """Wraps the methods. Call it before any task runs, because hot bytecode caches its methods."""
    tasks = vars(asyncio.tasks)
    python_future = vars(asyncio.futures)["_PyFuture"]
    for kind in {asyncio.Future, asyncio.Task, python_future, tasks["_PyTask"]}:
        _wrap(kind, "exception", _track_exception)
        _wrap(kind, "cancel", _track_cancel)
    _wrap(python_future, "set_exception", _track_failure)
    gathering = tasks["_GatheringFuture"]
    gathering.result = _read_gathered
    gathering.__await__ = gathering.__iter__ = _await_gathered
    # The interpreter's method cache does not notice a direct write to a class's dictionary.
    (vars(sys).get("_clear_internal_caches") or sys._clear_type_cache)()
    # A cancelled `shield` would report its task's exception even if the handler awaits that task.
    tasks["_log_on_exception"] = lambda _: None
