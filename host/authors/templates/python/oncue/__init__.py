"""The kit for handlers. What `print` and `logging` write goes to the task's log, and
`urllib.request` reaches the origins of the manifest's `grants.http`."""

import sys
from collections.abc import Awaitable, Callable

from wit_world.imports import types, wasi_config_store

from . import state
from ._failures import Defer, Refusal, Reject, Retry, ask
from ._messages import Message, Metadata, put

__all__ = [
    "Defer",
    "Message",
    "Metadata",
    "Refusal",
    "Reject",
    "Retry",
    "config",
    "handler",
    "put",
    "state",
]

_Handle = Callable[[Message], Awaitable[None] | None]


def handler(function: _Handle) -> _Handle:
    """Marks the function that handles each message; it may be `async`.

    When it returns, all that it has put and stored takes effect together. When it raises, nothing
    does, and the message is tried again unless the exception is a `Reject`.
    """

    class OnMessage:
        def handle(self, message: types.Message) -> object:
            return function(Message(message))

    if vars(sys.modules["app"]).setdefault("OnMessage", OnMessage) is not OnMessage:
        raise RuntimeError("a plugin has one handler; use @handler once")
    return function


def config(name: str) -> str | None:
    """A value of the manifest's `[process.config]`, or a granted secret."""
    return ask(wasi_config_store.get, name)
