"""Tasks and futures whose exception counts as retrieved only if it is passed on.

asyncio reports an exception that was never retrieved, but some of its own functions retrieve one
and then discard it. The classes here recognize those functions by name."""

import asyncio
import concurrent.futures
import sys
from typing import Any

from . import unfinished

_retrieve = asyncio.Future.exception


class _Forwarded(concurrent.futures.Future[Any]):
    """The future of `run_coroutine_threadsafe`. Reading it retrieves its task's exception."""

    source: asyncio.Future[Any]

    def result(self, timeout: float | None = None) -> Any:
        _retrieve(self.source)
        return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        # `wait` calls this method for FIRST_EXCEPTION, but does not pass the exception on.
        if sys._getframe(1).f_globals.get("__name__") != concurrent.futures.Future.__module__:
            _retrieve(self.source)
        return super().exception(timeout)


def _exception(future: Any) -> BaseException | None:
    """Returns a future's exception, and leaves it unretrieved if the caller will discard it."""
    if not future._log_traceback:
        return _retrieve(future)
    error: BaseException = future._exception
    caller = sys._getframe(1)
    match caller.f_globals.get("__name__"), caller.f_code.co_name:
        case "asyncio.tasks", "_done_callback" if (outer := caller.f_locals["outer"]).done():
            # `gather` has already raised. If nothing catches that exception, the message fails.
            if not isinstance(error, type(outer._exception)):
                return error
            unfinished.log_discarded(error, "gather() already raised one of this class")
        case "asyncio.tasks", "_on_completion":
            # `wait` only checks for FIRST_EXCEPTION.
            return error
        case "asyncio.futures", "_set_concurrent_future_state":
            destination = caller.f_locals["concurrent"]
            destination.__class__, destination.source = _Forwarded, future
            return error
    return _retrieve(future)


class _Tracked:
    exception: Any = _exception

    def cancel(self: Any, msg: Any = None) -> Any:
        # Cancelling a future that has already failed clears its unretrieved exception.
        if self._log_traceback:
            unfinished.log_discarded(self._exception, "its task or future was cancelled")
        return super().cancel(msg)  # type: ignore[misc]


class Future(_Tracked, asyncio.Future[Any]):
    """The result of `loop.create_future`."""


class Task(_Tracked, asyncio.Task[Any]):
    """The result of `loop.create_task`."""


def install() -> None:
    tasks = vars(asyncio.tasks)
    tasks["_GatheringFuture"].exception = _exception
    # A cancelled `shield` would report its task's exception even if the handler awaits that task.
    tasks["_log_on_exception"] = lambda _: None
