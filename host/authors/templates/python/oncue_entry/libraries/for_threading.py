"""Simulates worker threads on the handler's only thread. Each worker has its own identity,
`threading.local` data and context variables, so that it cannot change those of its caller."""

import _queue
import _thread
import _threading_local
import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from contextvars import Context
from typing import Any, NoReturn

from .. import unfinished
from ..relays import swap_methods

_current_ident = threading.get_ident()
_idents = itertools.count(_current_ident + 1)
_native_acquire = _thread.LockType.acquire
_native_get = _queue.SimpleQueue.get
_original_wait = threading.Condition.wait
# The innermost `record_timeouts` block is last.
_timeouts: list[set[Any]] = []


class Deadlock(BaseException):
    """Is not an `Exception`, because a worker's loop that caught it would wait again forever."""


class _Worker:
    def __init__(self, name: str) -> None:
        self._ident = next(_idents)
        self._context = Context()
        self._thread = threading.Thread(name=name)
        vars(self._thread)["_ident"] = self._ident

    def run(self, function: Callable[[], Any]) -> Any:
        global _current_ident
        active = vars(threading)["_active"]
        active[self._ident] = self._thread
        caller, _current_ident = _current_ident, self._ident
        try:
            return self._context.run(function)
        finally:
            _current_ident = caller
            del active[self._ident]


class Workers:
    """The workers of one executor. It has several only if a function submits another function."""

    def __init__(self, prefix: str, initialize: Callable[[], object] | None = None) -> None:
        self._names = map(lambda number: f"{prefix}_{number}", itertools.count())
        self._initialize = initialize
        self._idle: list[_Worker] = []

    def prepare(self) -> None:
        """Ensures that a worker is idle. Raises if the initializer of a new worker does."""
        if not self._idle:
            worker = _Worker(next(self._names))
            if self._initialize:
                worker.run(self._initialize)
            self._idle.append(worker)

    def run(self, function: Callable[[], Any]) -> Any:
        """Calls a function as an idle worker, and returns its result."""
        self.prepare()
        worker = self._idle.pop()
        try:
            return worker.run(function)
        finally:
            self._idle.append(worker)


@contextlib.contextmanager
def record_timeouts() -> Iterator[set[Any]]:
    """Collects the locks, conditions and simple queues on which a wait times out."""
    _timeouts.append(set())
    try:
        yield _timeouts[-1]
    finally:
        _timeouts.pop()


def watch(target: Any) -> Callable[[], bool]:
    """Returns a function that ends the watch and reports whether a waiter would have woken."""
    if isinstance(target, _queue.SimpleQueue):
        size = target.qsize()
        return lambda: target.qsize() > size
    if isinstance(target, _thread.LockType):
        was_locked = target.locked()
        return lambda: was_locked and not target.locked()
    # `Condition.notify` releases and removes the locks of its waiters.
    waiter = _thread.allocate_lock()
    waiter.acquire()
    target._waiters.append(waiter)

    def was_notified() -> bool:
        if waiter.locked():
            target._waiters.remove(waiter)
        return not waiter.locked()

    return was_notified


def _record_timeout(target: object) -> None:
    if _timeouts:
        _timeouts[-1].add(target)


def _fail_with_deadlock() -> NoReturn:
    error = Deadlock(
        "this wait has no timeout and can never end, because a handler has one thread and "
        "ThreadPoolExecutor runs each function when it is submitted; fill the queue, set the "
        "event or release the lock before waiting, or use asyncio"
    )
    unfinished.fail(error)
    raise error


def _wait(self: threading.Condition, timeout: float | None = None) -> bool:
    is_notified = _original_wait(self, timeout)
    if not is_notified and timeout and timeout > 0:
        _record_timeout(self)
    return is_notified


def _acquire(self: _thread.LockType, blocking: bool = True, timeout: float = -1) -> bool:
    """Acquires a lock, or sleeps for the timeout if the lock is held."""
    if blocking and timeout == -1 and self.locked():
        _fail_with_deadlock()
    is_acquired = _native_acquire(self, blocking, timeout)
    if not is_acquired and timeout > 0:
        _record_timeout(self)
        time.sleep(timeout)
    return is_acquired


def _get(self: Any, block: bool = True, timeout: float | None = None) -> Any:
    """Removes an item from a `SimpleQueue`, or sleeps for the timeout if the queue is empty."""
    if block and timeout is None and self.empty():
        _fail_with_deadlock()
    try:
        return _native_get(self, block, timeout)
    except _queue.Empty:
        if block and timeout:
            _record_timeout(self)
            time.sleep(timeout)
        raise


def install() -> None:
    # Without threads, a native timed wait returns at once. Libraries check the types of locks, so
    # only the methods are replaced. Conditions, events, semaphores and `Queue` wait on a lock.
    swap_methods([(_thread.LockType, "acquire", _acquire), (_queue.SimpleQueue, "get", _get)])
    swap_methods([(_thread.LockType, "__enter__", _acquire), (threading.Condition, "wait", _wait)])
    # Unlike the native class, the standard library's Python version follows `current_thread`. As a
    # static method, `get_ident` stays unbound in a class attribute, like the native function.
    get_ident = staticmethod(lambda: _current_ident)
    vars(threading).update(local=_threading_local.local, get_ident=get_ident)
