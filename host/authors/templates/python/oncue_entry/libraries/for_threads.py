"""Makes `ThreadPoolExecutor` run each function when it is submitted, because a handler has only one
thread. The results are the same unless the functions wait for each other."""

import sys
from collections.abc import Callable
from concurrent.futures import ALL_COMPLETED, Future, _base, thread
from typing import Any

from .. import archive, unfinished
from .for_threading import Call, Workers, join_all, record_timeout

# The exceptions that the handler has not retrieved from their futures, oldest first.
_unread: dict[Future[Any], Exception] = {}


class _Future(Future[Any]):
    """Fails the unit of work if its exception is never retrieved, as an asyncio task does."""

    call: Call

    def done(self) -> bool:
        self.call.is_polled = True
        return super().done()

    def result(self, timeout: float | None = None) -> Any:
        self.call.join(timeout)
        _unread.pop(self, None)
        return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        self.call.join(timeout)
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

        # The callback runs at once. If it reads the result, the handler still has not waited.
        was_polled, self.call.is_polled = self.call.is_polled, True
        super().add_done_callback(call)
        # After `asyncio.wrap_future`, other tasks run while one task awaits the future.
        self.call.is_polled = was_polled or getattr(fn, "__module__", None) == "asyncio.futures"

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
    if executor._max_workers == 1 and executor._simulated_workers.is_busy:
        problem = RuntimeError(
            "a function submitted another to its own ThreadPoolExecutor with max_workers=1, which "
            "would run it at once instead of afterwards; submit both functions from the handler"
        )
        unfinished.fail(problem)
        raise problem
    future = _Future()
    future.call = Call(executor)
    with future.call:
        executor._simulated_workers.prepare()
        try:
            future.set_result(executor._simulated_workers.run(lambda: function(*args, **kwargs)))
        except Exception as error:
            future.set_exception(error)
            _unread[future] = error
    return future


def _check() -> None:
    for error in _unread.values():
        unfinished.fail(error)


def _install_joins(pool: Any) -> None:
    """Makes `shutdown`, and `wait` for all futures, count as waiting for the functions."""
    acquirer: Any = _base._AcquireFutures
    original_shutdown, original_enter = pool.shutdown, acquirer.__enter__

    def shutdown(executor: Any, wait: bool = True, *, cancel_futures: bool = False) -> None:
        if wait:
            join_all(executor)
        original_shutdown(executor, wait, cancel_futures=cancel_futures)

    def enter(self: Any) -> None:
        # The caller is `wait` or `as_completed`.
        options = sys._getframe(1).f_locals
        timeout = options.get("timeout")
        awaits_all = len(self.futures) == 1 or options.get("return_when") == ALL_COMPLETED
        for future in self.futures:
            if isinstance(future, _Future):
                future.call.join(timeout if awaits_all else 0)
            elif timeout and not future.done():
                # These functions wait on a private event, which they detach after a timeout.
                record_timeout(future._condition)
        original_enter(self)

    pool.shutdown, acquirer.__enter__ = shutdown, enter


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
    _install_joins(pool)
    unfinished.unit_checks.append(_check)
    unfinished.failure_checks.append(_check)
    unfinished.on_rollback.append(_unread.clear)
    # An exception at import belongs to no message, so it must not enter the snapshot.
    archive.before_packing.append(_unread.clear)
