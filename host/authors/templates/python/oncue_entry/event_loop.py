"""An event loop for asyncio that waits for timers and for the host's I/O, within one call."""

import asyncio
import contextlib
import time
import weakref
from collections.abc import Callable, Iterable
from contextvars import Context
from types import CoroutineType
from typing import Any, TypeVar

from . import futures, leftovers, unfinished
from .libraries.for_threading import Workers
from .net import transport, waiting

T = TypeVar("T")

# Tasks of this call that have not ended.
_open: set[asyncio.Task[Any]] = set()
# A loop that is dropped leaves this set, and is checked as it closes.
_loops: weakref.WeakSet[Any] = weakref.WeakSet()


class _Sleeper:
    """Takes the place of a selector, and waits for time to pass or for the host's pollables."""

    def __init__(self) -> None:
        self.watched: dict[Any, tuple[Context, Callable[[], None]]] = {}

    def select(self, timeout: float | None) -> list[object]:
        if pollables := list(self.watched):
            return [pollables[index] for index in waiting.ready(pollables, timeout)]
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
    return owner is not _open and not isinstance(owner, (asyncio.Timeout, transport.Transport))


class _Loop(asyncio.BaseEventLoop):
    _default_executor: Any
    _ready: Any
    _scheduled: Any

    def __init__(self) -> None:
        super().__init__()
        self._selector = _Sleeper()
        self._workers = Workers("asyncio")
        _loops.add(self)

    def _process_events(self, events: list[object]) -> None:
        for pollable in events:
            if watcher := self._selector.watched.get(pollable):
                leftovers.run_callback(*watcher)

    def run_forever(self) -> None:
        try:
            super().run_forever()
        finally:
            # A task may have ended the unit, and the caller continues in the next one.
            leftovers.mark()

    def _call_soon(self, *arguments: Any) -> Any:
        leftovers.mark()
        return super()._call_soon(*arguments)  # type: ignore[misc]

    def call_soon_threadsafe(self, *args: Any, **options: Any) -> Any:  # type: ignore[override]
        return self.call_soon(*args, **options)

    def call_at(self, *arguments: Any, **options: Any) -> Any:  # type: ignore[override]
        leftovers.mark()
        return super().call_at(*arguments, **options)

    def watch(self, pollable: object, callback: Callable[[], None], context: Context) -> None:
        """Calls `callback` in each iteration in which the pollable is ready."""
        self._selector.watched[pollable] = context, callback

    def unwatch(self, pollable: object) -> None:
        self._selector.watched.pop(pollable, None)

    async def create_connection(  # type: ignore[override]
        self, protocol_factory: Any, host: Any = None, port: Any = None, **options: Any
    ) -> Any:
        return transport.connect(self, protocol_factory, (host, port), options)

    async def sock_connect(self, sock: Any, address: Any) -> None:
        sock.connect(address)

    async def start_tls(  # type: ignore[override]
        self, transport: Any, protocol: Any, sslcontext: Any, **options: Any
    ) -> Any:
        transport.start_tls(sslcontext, options.get("server_hostname"))
        transport.set_protocol(protocol)
        return transport

    def _write_to_self(self) -> None:
        """There is no other thread to be woken by."""

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        unit = leftovers.mark()
        task = super().create_task(coro, **options)
        # The awaitable that closes an asynchronous generator cannot be weakly referenced.
        if isinstance(coro, CoroutineType):
            unfinished.scheduled.add(coro)
        leftovers.adopt(task, unit)
        _open.add(task)
        task.add_done_callback(_open.discard)
        return task

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:
        """There are no threads, so the function runs on the loop as a simulated worker."""
        # An executor may override `submit`, and expects the function to have run at its shutdown.
        executor = executor or self._default_executor
        future = executor.submit(func, *args) if executor else None

        async def call() -> Any:
            return future.result() if future else self._workers.run(lambda: func(*args))

        return self.create_task(call())

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        if error := context.get("exception"):
            _report(error)
        else:
            unfinished.errors.append(RuntimeError(context["message"]))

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


async def run(steps: waiting.Steps[T]) -> T:
    """Runs an operation of the host to its end, and lets other tasks run while it waits."""
    loop: Any = asyncio.get_running_loop()
    with contextlib.closing(steps):
        while True:
            try:
                pollable = next(steps)
            except StopIteration as stop:
                result: T = stop.value
                return result
            is_ready = asyncio.Event()
            loop.watch(pollable, is_ready.set, leftovers.capture())
            try:
                await is_ready.wait()
            finally:
                loop.unwatch(pollable)


def _require_ended(tasks: Iterable[asyncio.Task[Any]]) -> None:
    for task in tasks:
        if not task.done() and not task.cancelling():
            unfinished.errors.append(RuntimeError(f"{task!r} has not ended; await or cancel it"))


def _check_other_tasks(loop: _Loop) -> None:
    """Refuses to end a unit while another task may still have work to do for its messages."""
    tasks = asyncio.all_tasks(loop)
    # The creator of an eagerly started task is running too.
    running = [it for it in tasks if getattr(it.get_coro(), "cr_running", False)]
    if current := asyncio.current_task(loop):
        running.append(current)
    _require_ended(tasks - leftovers.with_awaiters(running))


def _report(error: BaseException) -> None:
    if isinstance(error, asyncio.CancelledError):
        # A `gather` whose tasks were cancelled is only unfinished.
        unfinished.errors.append(error)
    else:
        unfinished.fail(error)


def _check_futures() -> None:
    for future in (*unfinished.instances(asyncio.Future), *futures.failed_in_python):
        # It has an exception that nobody has asked for.
        if future._log_traceback:
            _report(future.exception())


def _check_unit() -> None:
    _check_futures()
    for loop in _loops:
        loop.check()
        _check_other_tasks(loop)
    leftovers.end_unit(_loops)


def _check_call() -> None:
    _require_ended(_open)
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
    futures.install()
    unfinished.unit_checks.append(_check_unit)
    unfinished.call_checks.append(_check_call)
    unfinished.failure_checks.append(_check_futures)
