"""Stands between the host and `app.py`. The binding takes any return for a success; here a message
commits only when all of the handler's work has run and ended well."""

import sys
from collections.abc import Coroutine
from typing import Any, get_args

from componentize_py_types import Err, Ok
from wit_world.imports.types import Failure, Failure_Retry, Retry

from . import unfinished
from .snapshot import Snapshot

FAILURES = get_args(Failure)


def _run(coroutine: Coroutine[Any, Any, object]) -> object:
    if "asyncio" in sys.modules:
        return sys.modules["asyncio"].run(coroutine)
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
            f"handle returned a value ({type(answer).__name__}), which goes nowhere; "
            "return None to commit, put a result, raise a failure"
        )


class _Export:
    """Calls the class of the same name in `app.py`."""

    def __init__(self) -> None:
        self._snapshot = Snapshot(type(self).__name__)

    def handle(self, given: object) -> None:
        try:
            with unfinished.Watch():
                answer = self._snapshot.handler().handle(given)
                while isinstance(answer, Coroutine):
                    answer = _run(answer)
                _accept(answer)
        except Err as error:
            if isinstance(error.value, FAILURES):
                # The binding knows no subclass of Err.
                raise Err(error.value) from None
            # A call that the host refused, and nobody caught.
            reason = str(getattr(error.value, "value", error.value))
            raise Err(Failure_Retry(Retry(reason, after=None))) from None
        finally:
            sys.stdout.flush()
            sys.stderr.flush()


class OnMessage(_Export):
    """The export of message style."""


class OnTrigger(_Export):
    """The export of trigger style."""
