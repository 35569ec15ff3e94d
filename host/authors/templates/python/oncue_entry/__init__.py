"""Stands between the host and `app.py`. The binding takes any return for a success; here a message
commits only when all of the handler's work has run and ended well."""

import math
import sys
import time
from collections.abc import Coroutine
from typing import Any, get_args

from componentize_py_types import Err, Ok
from wit_world import exports
from wit_world.imports.types import Failure, Failure_Defer, Failure_Reject, Failure_Retry, Retry

import oncue

from . import files, imports, locales, lookups, strftime, unfinished, warm_up
from .seal import seal
from .snapshot import Snapshot

FAILURES = get_args(Failure)

# Err is a frozen dataclass, but context managers assign to the traceback of an exception.
del Err.__setattr__

# As for a script, the first entry is the project's folder. componentize-py puts its own first.
sys.path.sort(key=lambda folder: f"{folder}/" != imports.PROJECT)
# WASI has no CPU clock, and wasi-libc's substitute subtracts a time that was read during the build.
vars(time).update(process_time=time.monotonic, process_time_ns=time.monotonic_ns)

files.install()
locales.install()
lookups.install()
strftime.install()
unfinished.guard_units()
_snapshot = Snapshot()
_kit_modules = set(sys.modules)
# The exports of the world that componentize-py has yet to create.
_missing_exports = {"OnMessage", "OnTrigger"} & vars(exports).keys()


def _run(coroutine: Coroutine[Any, Any, object]) -> object:
    if "asyncio" in sys.modules:
        return sys.modules[f"{__name__}.event_loop"].run_handler(coroutine)
    try:
        while True:
            coroutine.send(None)
    except StopIteration as stop:
        return stop.value


def _accept(answer: object) -> None:
    """Raises unless the handler ended with nothing to say."""
    if isinstance(answer, BaseException):
        raise answer
    if isinstance(answer, FAILURES):
        raise Err(answer)
    if answer is not None and not (isinstance(answer, Ok) and answer.value is None):
        raise TypeError(
            f"handle returned a value ({type(answer).__name__}), but return values are not used; "
            "call put() to send a result, return None to commit, or raise to fail"
        )


def _text(reason: object) -> str:
    return str(reason).encode(errors="replace").decode()


def _milliseconds(value: object, name: str) -> int:
    if not isinstance(value, (int, float)) or not 0 <= value < 2**64:
        raise ValueError(f"{name} must be milliseconds, 0 or more, not {value!r}")
    return math.ceil(value)


def _failure(error: BaseException) -> Failure:
    """The failure that an error stands for, in the exact types that the binding needs."""
    match error:
        case BaseExceptionGroup():
            # A deferral has no reason, so it would hide the other failures.
            failures = [_failure(member) for member in error.exceptions]
            return min(failures, key=lambda it: isinstance(it, Failure_Defer))
        case oncue.Reject():
            return Failure_Reject(_text(error))
        case oncue.Retry():
            return Failure_Retry(Retry(_text(error), error.milliseconds))
        case oncue.Defer():
            return Failure_Defer(_milliseconds(error.milliseconds, "defer"))
        case Err(Failure_Reject(reason)):
            return Failure_Reject(_text(reason))
        case Err(Failure_Defer(delay)):
            return Failure_Defer(_milliseconds(delay, "defer"))
        case Err(Failure_Retry(Retry(reason, after))):
            wait = None if after is None else _milliseconds(after, "after")
            return Failure_Retry(Retry(_text(reason), wait))
        case Err(other):
            # A retry with a bare reason, or a call that the host refused and nobody caught.
            return Failure_Retry(Retry(_text(getattr(other, "value", other)), after=None))
    raise error from None


class _Export:
    """Calls the class of the same name in `app.py`."""

    def __init__(self) -> None:
        _snapshot.add(type(self).__name__)
        if imports.may_be_async():
            unfinished.unit_checks.append(unfinished.check_coroutines)
        _missing_exports.discard(type(self).__name__)
        if not _missing_exports:
            seal(_kit_modules, _snapshot.end_build, lambda: warm_up.run(self._rehearse))

    def _rehearse(self, function: Any, message: object) -> None:
        with _snapshot.replaced(type(self).__name__, oncue._OnMessage(function)):
            self.handle(message)

    def handle(self, given: object) -> None:
        try:
            with unfinished.Watch():
                locales.check_time_zone()
                answer = _snapshot.handler(type(self).__name__).handle(given)
                while isinstance(answer, Coroutine):
                    answer = _run(answer)
                # The handler may have set TZ itself.
                locales.check_time_zone()
                _accept(answer)
        except (Err, BaseExceptionGroup, oncue.Reject, oncue.Retry, oncue.Defer) as error:
            failure = _failure(error)
            if isinstance(failure, Failure_Defer):
                failure = _failure(BaseExceptionGroup("", [error, *unfinished.failures]))
            raise Err(failure) from None
        finally:
            sys.stdout.flush()
            sys.stderr.flush()


class OnMessage(_Export):
    """The export of message style."""


class OnTrigger(_Export):
    """The export of trigger style."""
