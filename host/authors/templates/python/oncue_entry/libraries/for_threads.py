"""Makes `ThreadPoolExecutor` run each function when it is submitted, because a handler has only one
thread. The results are the same unless the functions wait for each other."""

import sys
from collections.abc import Callable, Iterable
from concurrent.futures import Future, _base, thread
from typing import Any

from .. import archive, unfinished
from .for_threading import Workers, record_timeouts, watch

# The exceptions that the handler has not retrieved from their futures, oldest first.
_unread: dict[Future[Any], Exception] = {}
# The waits that timed out in each function, until the handler waits for that function. A real
# thread could still be in such a wait up to that point.
_abandoned: dict[Future[Any], list[Callable[[], bool]]] = {}


def _end_watches(futures: Iterable[Future[Any]]) -> bool:
    """Returns whether other code has since satisfied a wait that these functions gave up."""
    return any([was_woken() for it in list(futures) for was_woken in _abandoned.pop(it, ())])


def _join(futures: Iterable[Future[Any]]) -> None:
    if _end_watches(futures):
        error = RuntimeError(
            "a function in a ThreadPoolExecutor timed out waiting for a queue, event or lock "
            "that other code signalled later, so its work may not be done; each function runs "
            "when it is submitted, so fill the queue, set the event or release the lock first"
        )
        unfinished.errors.append(error)


class _Future(Future[Any]):
    """Fails the unit of work if its exception is never retrieved, as an asyncio task does."""

    executor: object

    def done(self) -> bool:
        _join([self])
        return super().done()

    def result(self, timeout: float | None = None) -> Any:
        _join([self])
        _unread.pop(self, None)
        return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        _join([self])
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

        # asyncio adds a callback in order to await the future.
        if getattr(fn, "__module__", None) == "asyncio.futures":
            _join([self])
        # The callback runs at once. If it reads the result, the handler still has not waited.
        watches = _abandoned.pop(self, None)
        super().add_done_callback(call)
        if watches:
            _abandoned[self] = watches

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
    with record_timeouts() as targets:
        try:
            future.set_result(executor._simulated_workers.run(lambda: function(*args, **kwargs)))
        except Exception as error:
            future.set_exception(error)
            _unread[future] = error
    if targets:
        future.executor = executor
        _abandoned[future] = [watch(target) for target in targets]
    return future


def _check() -> None:
    for error in _unread.values():
        unfinished.fail(error)


def _install_joins(pool: Any) -> None:
    """Makes `shutdown`, `wait` and `as_completed` count as waiting for the functions."""
    acquirer: Any = _base._AcquireFutures
    original_shutdown, original_enter = pool.shutdown, acquirer.__enter__

    def shutdown(executor: Any, wait: bool = True, *, cancel_futures: bool = False) -> None:
        if wait:
            _join(it for it in _abandoned if vars(it)["executor"] is executor)
        original_shutdown(executor, wait, cancel_futures=cancel_futures)

    def enter(self: Any) -> None:
        _join(self.futures)
        original_enter(self)

    def forget() -> None:
        _end_watches(_abandoned)

    pool.shutdown, acquirer.__enter__ = shutdown, enter
    unfinished.unit_checks.append(lambda: _join(_abandoned))
    unfinished.on_rollback.append(forget)
    archive.before_packing.append(forget)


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
