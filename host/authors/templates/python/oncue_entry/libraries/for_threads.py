"""Makes `ThreadPoolExecutor` run each function when it is submitted, because a handler has only one
thread. The results are the same unless the functions wait for each other."""

import sys
from collections.abc import Callable
from concurrent.futures import Future, thread
from typing import Any

from .. import archive, unfinished
from .for_threading import Workers

# The exceptions that the handler has not retrieved from their futures, oldest first.
_unread: dict[Future[Any], Exception] = {}


class _Future(Future[Any]):
    """Fails the unit of work if its exception is never retrieved, as an asyncio task does."""

    def result(self, timeout: float | None = None) -> Any:
        _unread.pop(self, None)
        return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        # `wait` calls this method for FIRST_EXCEPTION, but does not pass the exception on.
        if sys._getframe(1).f_globals.get("__name__") != Future.__module__:
            _unread.pop(self, None)
        return super().exception(timeout)

    def add_done_callback(self, fn: Callable[[Future[Any]], object]) -> None:
        def call(future: Future[Any]) -> None:
            try:
                fn(future)
            except Exception as error:
                # The base class would only log it. The new key keeps it from being retrieved.
                _unread[Future()] = error

        super().add_done_callback(call)

    def cancel(self) -> bool:
        if (error := _unread.get(self)) is not None:
            # `Executor.map` cancels the remaining futures when it raises the first exception.
            is_map = sys._getframe(1).f_code.co_name == "result_iterator"
            first = sys.exception() if is_map else None
            if not isinstance(first, Exception) or isinstance(error, type(first)):
                del _unread[self]
                unfinished.log_discarded(error, "its future was cancelled")
        return super().cancel()


def _submit(executor: Any, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    if executor._shutdown:
        raise RuntimeError("cannot schedule new futures after shutdown")
    executor._simulated_workers.prepare()
    future = _Future()
    try:
        future.set_result(executor._simulated_workers.run(lambda: function(*args, **kwargs)))
    except Exception as error:
        future.set_exception(error)
        _unread[future] = error
    return future


def _check() -> None:
    for error in _unread.values():
        unfinished.fail(error)


def install() -> None:
    pool: Any = thread.ThreadPoolExecutor
    original = pool.__init__

    def create(
        executor: Any,
        max_workers: int | None = None,
        thread_name_prefix: str = "",
        initializer: Callable[..., object] | None = None,
        initargs: tuple[Any, ...] = (),
    ) -> None:
        original(executor, max_workers, thread_name_prefix)
        initialize = (lambda: initializer(*initargs)) if initializer else None
        executor._simulated_workers = Workers(executor._thread_name_prefix, initialize)

    pool.__init__, pool.submit = create, _submit
    unfinished.unit_checks.append(_check)
    unfinished.failure_checks.append(_check)
    unfinished.on_rollback.append(_unread.clear)
    # An exception at import belongs to no message, so it must not enter the snapshot.
    archive.before_packing.append(_unread.clear)
