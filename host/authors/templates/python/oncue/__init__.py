"""The kit for handlers. What `print` and `logging` write goes to the task's log, HTTP
libraries reach the origins of the manifest's `grants.http`, and `oncue.sql` reaches PostgreSQL."""

import sys
from collections.abc import Awaitable, Callable
from functools import partial

from wit_world.imports import types, wasi_config_store

from . import state
from ._failures import Defer, Refusal, Reject, Retry, ask
from ._messages import Message, Metadata, put
from ._queues import browse, get, publish, request

__all__ = [
    "Defer",
    "Message",
    "Metadata",
    "Refusal",
    "Reject",
    "Retry",
    "browse",
    "config",
    "get",
    "handler",
    "publish",
    "put",
    "request",
    "state",
]

_Handle = Callable[[Message], Awaitable[None] | None]


class _OnMessage:
    def __init__(self, function: _Handle) -> None:
        self._function = function

    def handle(self, message: types.Message) -> object:
        return self._function(Message(message))


def handler(function: _Handle) -> _Handle:
    """Marks the function that handles each message; it may be `async`.

    When it returns, all that it has put and stored takes effect together. When it raises, nothing
    does, and the message is tried again unless the exception is a `Reject`.
    """
    export = partial(_OnMessage, function)
    if vars(sys.modules["app"]).setdefault("OnMessage", export) is not export:
        raise RuntimeError("a plugin has one handler; use @handler once")
    return function


def config(name: str) -> str | None:
    """A value of the manifest's `[process.config]`, or a granted secret."""
    return ask(wasi_config_store.get, name)
