"""An event loop for asyncio that waits for timers and for the host's I/O, within one call."""

import asyncio
import contextlib
import sys
import time
import traceback
import weakref
from collections.abc import Callable, Iterable, Iterator
from contextvars import Context
from types import CodeType, CoroutineType, FrameType
from typing import Any, TypeVar

from . import futures, imports, leftovers, unfinished
from .libraries.for_threading import Call, Workers, join_all
from .net import transport, waiting

T = TypeVar("T")


class _OpenTasks(set[asyncio.Task[Any]]):
    def track(self, task: asyncio.Task[Any]) -> None:
        if task not in self:
            self.add(task)
            task.add_done_callback(self.finish)

    def finish(self, task: asyncio.Task[Any]) -> None:
        self.discard(task)
        if task.cancelled() and not task.cancelling():
            _interrupted.append(task)
        if _HandlerRunner.is_finishing and _losers:
            _refuse_losers_of(task)


# Tasks of this call that have not ended.
_open = _OpenTasks()
# Tasks that ended with a `CancelledError` although they were not asked to cancel.
_interrupted: list[asyncio.Task[Any]] = []
# A loop that is dropped leaves this set, and is checked as it closes.
_loops: weakref.WeakSet[Any] = weakref.WeakSet()
# Tasks that the project's code created, even if their coroutine is a library's.
_created_by_project: weakref.WeakSet[Any] = weakref.WeakSet()
# The tasks that `asyncio.wait` returned as pending, each with the task that called it.
_losers: weakref.WeakKeyDictionary[Any, weakref.ref[Any]] = weakref.WeakKeyDictionary()
_wait = vars(asyncio.tasks)["_wait"]


def _is_own(code: CodeType) -> bool:
    file = code.co_filename
    return file.startswith(imports.PROJECT) and not file.startswith(imports.KIT)


def _is_project_call(frame: FrameType | None) -> bool:
    """Returns whether the nearest caller outside asyncio is the project, within this callback."""
    while frame and frame.f_globals.get("__package__") == "asyncio":
        frame = None if frame.f_code.co_name == "_run" else frame.f_back
    return frame is not None and _is_own(frame.f_code)


def _is_own_task(task: asyncio.Task[Any]) -> bool:
    # A library's decorator may wrap the project's coroutine.
    awaited: object = task.get_coro()
    while isinstance(awaited, CoroutineType):
        if _is_own(awaited.cr_code):
            return True
        awaited = awaited.cr_await
    return task in _created_by_project


def _is_cancelling(task: asyncio.Task[Any]) -> bool:
    """Returns whether the task, or a task that awaits it, was asked to cancel."""
    awaiters = [it for it in leftovers.with_awaiters([task]) if not it.done()]
    return any(hasattr(it, "cancelling") and it.cancelling() for it in awaiters)


def _tasks_in(members: Iterable[Any]) -> Iterator[asyncio.Task[Any]]:
    """Yields the tasks among `members`, including those inside a `gather`."""
    for member in members:
        if isinstance(member, asyncio.Task):
            yield member
        else:
            yield from _tasks_in(getattr(member, "_children", ()))


def _own_awaiters(task: Any) -> list[asyncio.Task[Any]]:
    awaiters = [it for it in task._asyncio_awaited_by or () if isinstance(it, asyncio.Task)]
    return [it for it in awaiters if not it.done() and _is_own_task(it)]


async def _wait_and_record(*arguments: Any) -> Any:
    done, pending = await _wait(*arguments)
    if caller := asyncio.current_task():
        _losers.update(dict.fromkeys(_tasks_in(pending), weakref.ref(caller)))
    return done, pending


def _is_abandoned_loser(task: Any) -> bool:
    # `asyncio.wait` leaves its caller among the awaiters of a pending task.
    if task not in _losers or not all(it.done() for it in task._asyncio_awaited_by or ()):
        return False
    # A caller that is still running may yet await or cancel the task.
    caller = _losers[task]()
    return caller is None or caller.done()


def _refuse_losers_of(caller: asyncio.Task[Any]) -> None:
    """Fails the message if `caller` has ended and left a task that it got from `asyncio.wait`."""
    for task in [it for it, owner in _losers.items() if owner() is caller and not it.done()]:
        # The kit awaits every task by now, so only the project's awaiters count.
        if heirs := _own_awaiters(caller):
            # The caller may have returned the task to its own awaiter.
            _losers[task] = weakref.ref(heirs[0])
        elif _is_own_task(task) and not _own_awaiters(task) and not _is_cancelling(task):
            problem = f"asyncio.wait left a task pending; await or cancel it: {task!r}"
            unfinished.errors.append(RuntimeError(problem))
            task.cancel()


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
        # A task that was constructed directly is first seen here.
        owner = getattr(arguments[0], "__self__", None)
        if isinstance(owner, asyncio.Task) and not owner.done():
            _open.track(owner)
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
        if _is_project_call(sys._getframe(1)):
            _created_by_project.add(task)
        leftovers.adopt(task, unit)
        _open.track(task)
        return task

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:
        """There are no threads, so the function runs on the loop as a simulated worker."""
        # An executor may override `submit`, and expects the function to have run at its shutdown.
        executor = executor or self._default_executor
        future = executor.submit(func, *args) if executor else None

        def result() -> Any:
            # The executor's future hands the waits that timed out over to this call.
            watched = Call(self)
            try:
                with watched:
                    return future.result() if future else self._workers.run(lambda: func(*args))
            finally:
                if watched.targets and not self._has_concurrent_work():
                    watched.join()

        async def call() -> Any:
            try:
                await asyncio.sleep(0)
            except asyncio.CancelledError:
                # A thread would already have started the function.
                if not future:
                    result()
                raise
            return result()

        # A coroutine that has not started cannot catch its cancellation.
        (started := call()).send(None)
        return self.create_task(started)

    def _has_concurrent_work(self) -> bool:
        """Returns whether a callback or task could run before the current task has ended."""
        awaiters = leftovers.with_awaiters([asyncio.current_task(self)])
        return bool(self.pending() or asyncio.all_tasks(self) - awaiters)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        # A custom handler can log the error, but cannot finish the work that failed.
        if self.get_exception_handler():
            self.default_exception_handler(context)
        super().call_exception_handler(context)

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
        join_all(self)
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


def _check_interrupted() -> None:
    """Reports a `CancelledError` that ended the project's code and that nothing has read."""
    for task in [it for it in _open if it.done()]:
        _open.finish(task)
    while _interrupted:
        task = _interrupted.pop()
        try:
            task.result()
        except asyncio.CancelledError as error:
            # Only the first reader gets the original exception, with the task's frames.
            frames = traceback.walk_tb(error.__traceback__)
            if any(_is_own(frame.f_code) for frame, _ in frames):
                problem = f"{task!r} did not catch the CancelledError of something that it awaited"
                unfinished.errors.append(RuntimeError(f"{problem}; catch it, or cancel the task"))


def _check_unit() -> None:
    _check_interrupted()
    _check_futures()
    for loop in _loops:
        loop.check()
        _check_other_tasks(loop)
    leftovers.end_unit(_loops)


def _check_call() -> None:
    _check_interrupted()
    _require_ended(_open)
    _open.clear()


def _refuse_abandoned(tasks: Iterable[asyncio.Task[Any]], problem: str) -> None:
    """Fails the message if one of these pending tasks is the project's and was not cancelled."""
    for task in tasks:
        if _is_own_task(task) and not _is_cancelling(task):
            error = RuntimeError(f"{problem}; await or cancel it: {task!r}")
            # Catching it must not let the commit pass.
            unfinished.errors.append(error)
            raise error


class _Runner(asyncio.Runner):  # type: ignore[misc]
    """Refuses to end while a task of the project is pending, unless the runner has failed.

    Running that task could do work that CPython would cancel. Cancelling it could lose work.
    Other tasks run to their end, because they may be doing the project's work."""

    _loop: object

    def __exit__(self, raised: object, *_: object) -> None:
        if raised is None:
            self.close()
        else:
            self._warn_of_cancellations()
            super().close()

    def _warn_of_cancellations(self) -> None:
        # The caller may catch the exception, and then commit the first half of these tasks' work.
        if isinstance(self._loop, _Loop) and not isinstance(self, _HandlerRunner):
            for task in asyncio.all_tasks(self._loop):
                if _is_own_task(task) and not _is_cancelling(task):
                    warning = "asyncio.run raised an exception, and cancels an unfinished task"
                    print(f"warning: {warning}: {task!r}", file=sys.stderr)

    def _settle_tasks(self, loop: _Loop) -> None:
        problem = "asyncio.run or a Runner ended while a task was pending"
        _refuse_abandoned(asyncio.all_tasks(loop), problem)
        # The cleanup of a cancelled task may start further tasks.
        if cancelling := [it for it in asyncio.all_tasks(loop) if it.cancelling()]:
            loop.run_until_complete(asyncio.wait(cancelling))
            _refuse_abandoned(asyncio.all_tasks(loop), problem)

    def close(self) -> None:
        try:
            if isinstance(self._loop, _Loop):
                self._settle_tasks(self._loop)
                self._loop.run_to_end()
        finally:
            super().close()


class _HandlerRunner(_Runner):
    """Finishes the tasks that an `async def` handler leaves, except losers of `asyncio.wait`."""

    # Whether the handler has returned, and its remaining tasks are running.
    is_finishing = False

    def close(self) -> None:
        _HandlerRunner.is_finishing = True
        try:
            super().close()
        finally:
            _HandlerRunner.is_finishing = False

    def _settle_tasks(self, loop: _Loop) -> None:
        if _losers:
            losers = filter(_is_abandoned_loser, asyncio.all_tasks(loop))
            _refuse_abandoned(losers, "asyncio.wait left a task pending")


def run_handler(coroutine: Any) -> object:
    """Runs the coroutine of an `async def` handler, and then the work that it leaves."""
    with _HandlerRunner() as runner:
        return runner.run(coroutine)


def install() -> None:
    """Makes asyncio use this loop."""
    vars(asyncio.events).update(new_event_loop=_Loop)
    vars(asyncio.runners).update(Runner=_Runner)
    vars(asyncio).update(new_event_loop=_Loop, Runner=_Runner)
    vars(asyncio.tasks).update(_wait=_wait_and_record)
    futures.install()
    unfinished.on_rollback.append(_interrupted.clear)
    unfinished.unit_checks.append(_check_unit)
    unfinished.call_checks.append(_check_call)
    unfinished.failure_checks.append(_check_futures)
