"""Simulates worker threads on the handler's only thread. Each worker has its own identity,
`threading.local` data and context variables, so that it cannot change those of its caller."""

import _queue
import _thread
import _threading_local
import itertools
import threading
import time
from collections.abc import Callable
from contextvars import Context
from typing import Any

from ..relays import swap_methods

_current_ident = threading.get_ident()
_idents = itertools.count(_current_ident + 1)
_native_acquire = _thread.LockType.acquire
_native_get = _queue.SimpleQueue.get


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


def _acquire(self: _thread.LockType, blocking: bool = True, timeout: float = -1) -> bool:
    """Acquires a lock, or sleeps for the timeout if the lock is held."""
    is_acquired = _native_acquire(self, blocking, timeout)
    if not is_acquired and timeout > 0:
        time.sleep(timeout)
    return is_acquired


def _get(self: Any, block: bool = True, timeout: float | None = None) -> Any:
    """Removes an item from a `SimpleQueue`, or sleeps for the timeout if the queue is empty."""
    try:
        return _native_get(self, block, timeout)
    except _queue.Empty:
        if block and timeout:
            time.sleep(timeout)
        raise


def install() -> None:
    # Without threads, a native timed wait returns at once. Libraries check the types of locks, so
    # only the methods are replaced. Conditions, events, semaphores and `Queue` wait on a lock.
    swap_methods([(_thread.LockType, "acquire", _acquire), (_queue.SimpleQueue, "get", _get)])
    # Unlike the native class, the standard library's Python version follows `current_thread`. As a
    # static method, `get_ident` stays unbound in a class attribute, like the native function.
    get_ident = staticmethod(lambda: _current_ident)
    vars(threading).update(local=_threading_local.local, get_ident=get_ident)
