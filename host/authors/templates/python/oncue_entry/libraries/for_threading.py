"""Simulates worker threads on the handler's only thread. Each worker has its own identity,
`threading.local` data and context variables, so that it cannot change those of its caller."""

import _queue
import _thread
import _threading_local
import itertools
import threading
import time
import weakref
from collections.abc import Callable
from contextvars import Context
from typing import Any, NoReturn

from .. import archive, unfinished
from ..relays import swap_methods

_handler_ident = _current_ident = threading.get_ident()
_idents = itertools.count(_current_ident + 1)
_native_acquire = _thread.LockType.acquire
_native_get = _queue.SimpleQueue.get
_original_wait = threading.Condition.wait
_original_barrier_wait = threading.Barrier.wait
_native_acquire_reentrant = _thread.RLock.acquire
_is_held = vars(_thread.RLock)["_is_owned"]
# The reentrant locks that a worker was the last to acquire. Native locks see only one thread.
_owners: weakref.WeakKeyDictionary[Any, int] = weakref.WeakKeyDictionary()
# The calls that are running, the innermost one last.
_running: list["Call"] = []
# The calls that gave up a wait, and whose waits are still watched.
_abandoned: set["Call"] = set()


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
        self.is_busy = False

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
        was_busy, self.is_busy = self.is_busy, True
        try:
            return worker.run(function)
        finally:
            self.is_busy = was_busy
            self._idle.append(worker)


class Call:
    """Watches the waits that time out in one function, until the handler has waited for it.

    A real thread could still be in such a wait up to that point."""

    def __init__(self, executor: object) -> None:
        self.executor = executor
        # The locks, conditions and simple queues on which a wait timed out.
        self.targets: set[Any] = set()
        self.seconds_waited = 0.0
        # Whether the caller may have seen the function end earlier than a thread would. Reading
        # the result then proves nothing, so the watch lasts until the executor shuts down.
        self.is_polled = False
        self._watches: list[Callable[[], bool]] = []

    def __enter__(self) -> None:
        _running.append(self)

    def __exit__(self, *_: object) -> None:
        _running.pop()
        if self.targets:
            self._watches = [_watch(target) for target in self.targets]
            _abandoned.add(self)

    def join(self, timeout: float | None = None) -> None:
        """Records that the caller waits for the function, for at most `timeout` seconds."""
        if timeout is not None and timeout <= self.seconds_waited:
            self.is_polled = True
        if not self.is_polled:
            self.check()

    def check(self) -> None:
        """Ends the watch, and fails the message if other code has satisfied one of the waits."""
        if _running:
            # The handler has not yet waited for the worker that waits for this function.
            _running[-1].targets |= self.targets
            _running[-1].seconds_waited += self.seconds_waited
        if self.end_watch():
            error = RuntimeError(
                "a function in a worker thread timed out waiting for a queue, event or lock that "
                "other code signalled later, so its work may not be done; each function runs to "
                "its end at once, so fill the queue, set the event or release the lock first"
            )
            unfinished.errors.append(error)

    def end_watch(self) -> bool:
        watches, self._watches, self.targets = self._watches, [], set()
        _abandoned.discard(self)
        return any([was_woken() for was_woken in watches])


def join_all(executor: object = None) -> None:
    """Checks the calls of one executor, or of all executors."""
    for call in list(_abandoned):
        if executor is None or call.executor is executor:
            call.check()


def _forget_calls() -> None:
    for call in list(_abandoned):
        call.end_watch()


def _watch(target: Any) -> Callable[[], bool]:
    """Returns a function that ends the watch and reports whether a waiter would have woken."""
    if isinstance(target, _queue.SimpleQueue):
        size = target.qsize()
        return lambda: target.qsize() > size
    if isinstance(target, _thread.LockType):
        was_locked = target.locked()
        return lambda: was_locked and not target.locked()
    if isinstance(target, _thread.RLock):
        was_held = _is_held(target)
        return lambda: was_held and not _is_held(target)
    # `Condition.notify` releases and removes the locks of its waiters.
    waiter = _thread.allocate_lock()
    waiter.acquire()
    target._waiters.append(waiter)

    def was_notified() -> bool:
        if waiter.locked():
            target._waiters.remove(waiter)
        return not waiter.locked()

    return was_notified


def record_timeout(target: object) -> None:
    if _running:
        _running[-1].targets.add(target)


def _time_out(target: object, timeout: float) -> None:
    if _running:
        _running[-1].seconds_waited += timeout
    record_timeout(target)
    time.sleep(timeout)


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
        record_timeout(self)
    return is_notified


def _wait_at_barrier(self: Any, timeout: float | None = None) -> int:
    # A worker that timed out has broken the barrier, so a later party would not wake its watch.
    with self._cond:
        self._cond.notify_all()
    return _original_barrier_wait(self, timeout)


def _acquire(self: _thread.LockType, blocking: bool = True, timeout: float = -1) -> bool:
    """Acquires a lock, or sleeps for the timeout if the lock is held."""
    if blocking and timeout == -1 and self.locked():
        _fail_with_deadlock()
    is_acquired = _native_acquire(self, blocking, timeout)
    if not is_acquired and timeout > 0:
        _time_out(self, timeout)
    return is_acquired


def _acquire_reentrant(self: Any, blocking: bool = True, timeout: float = -1) -> bool:
    """Acquires an `RLock`, unless another simulated thread holds it."""
    if not _is_held(self):
        if _current_ident != _handler_ident:
            _owners[self] = _current_ident
        elif weakref.getweakrefcount(self):
            _owners.pop(self, None)
    elif _owners.get(self, _handler_ident) != _current_ident:
        if blocking and timeout == -1:
            _fail_with_deadlock()
        if timeout > 0:
            _time_out(self, timeout)
        return False
    return _native_acquire_reentrant(self, blocking, timeout)


def _get(self: Any, block: bool = True, timeout: float | None = None) -> Any:
    """Removes an item from a `SimpleQueue`, or sleeps for the timeout if the queue is empty."""
    if block and timeout is None and self.empty():
        _fail_with_deadlock()
    try:
        return _native_get(self, block, timeout)
    except _queue.Empty:
        if block and timeout:
            _time_out(self, timeout)
        raise


def install() -> None:
    # Without threads, a native timed wait returns at once. Libraries check the types of locks, so
    # only the methods are replaced. Conditions, events, semaphores and `Queue` wait on a lock.
    swap_methods([(_thread.LockType, "acquire", _acquire), (_queue.SimpleQueue, "get", _get)])
    swap_methods([(_thread.LockType, "__enter__", _acquire), (threading.Condition, "wait", _wait)])
    swap_methods([(_thread.RLock, name, _acquire_reentrant) for name in ("acquire", "__enter__")])
    swap_methods([(threading.Barrier, "wait", _wait_at_barrier)])
    unfinished.unit_checks.append(join_all)
    unfinished.on_rollback.append(_forget_calls)
    archive.before_packing.append(_forget_calls)
    # Unlike the native class, the standard library's Python version follows `current_thread`. As a
    # static method, `get_ident` stays unbound in a class attribute, like the native function.
    get_ident = staticmethod(lambda: _current_ident)
    vars(threading).update(local=_threading_local.local, get_ident=get_ident)
