"""How a handler fails, and how the host refuses a call."""

from collections.abc import Callable
from datetime import timedelta
from typing import TypeVar

from componentize_py_types import Err
from wit_world.imports import types

from ._values import milliseconds

T = TypeVar("T")

CODES = {
    types.Error_Full: "full",
    types.Error_NotGranted: "not-granted",
    types.Error_UnknownQueue: "unknown-queue",
    types.Error_TooLarge: "too-large",
}


class Reject(Exception):
    """For a message that can never succeed: it is not tried again, and an operator reads why."""


class Retry(Exception):
    """Tries the message again: `after` so long, or else as the queue's `retry` says."""

    def __init__(self, reason: object, after: timedelta | None = None) -> None:
        if isinstance(reason, timedelta) and after is None:
            reason = f"{reason} was taken as the reason, not a delay; use Retry(reason, after=...)"
        super().__init__(reason)
        self.milliseconds = milliseconds(after, "after")


class Defer(Exception):
    """Not now: the message comes again after so long, and no attempt is counted."""

    def __init__(self, after: timedelta) -> None:
        super().__init__(f"deferred for {after}")
        self.milliseconds = milliseconds(after, "after")


class Refusal(Retry):
    """A call that the host refused, in its own sentence. Uncaught, it is a retry."""

    def __init__(self, code: str, reason: str) -> None:
        super().__init__(reason)
        self.code = code
        """`full`, `not-granted`, `unknown-queue`, `too-large` or `other`."""


def ask(call: Callable[..., T], *arguments: object) -> T:
    """Calls the host."""
    try:
        return call(*arguments)
    except Err as error:
        case = error.value
        raise Refusal(CODES.get(type(case), "other"), str(getattr(case, "value", case))) from None
