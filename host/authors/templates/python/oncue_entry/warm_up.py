"""Runs the kit's usual path at build time, against a stand-in for the host. The interpreter fills
its caches and specializes the code on first use, which would otherwise happen in every instance."""

import contextlib
import io
import weakref
from collections.abc import Callable
from typing import Any

import componentize_py_runtime
from componentize_py_types import Ok
from wit_world.imports import types

import oncue

# Enough calls for the interpreter to specialize a function, or to give up on it.
ROUNDS = 64


def _sample(message: oncue.Message) -> None:
    print(f"{message.text()} {message.json()}")
    oncue.put("queue", "text")
    oncue.put("queue", {"key": [1, "text"]}, group="group")


def run(call: Callable[[Callable[[oncue.Message], None], types.Message], None]) -> None:
    """Passes a sample handler and a message to `call` repeatedly. No code of the project runs."""
    runtime: Any = componentize_py_runtime
    real, runtime.call_import = runtime.call_import, lambda *_: Ok("{}")
    try:
        # The project may have replaced either stream with an object of its own.
        stream = io.TextIOWrapper(io.BytesIO())
        with contextlib.redirect_stdout(stream), contextlib.redirect_stderr(stream):
            for _ in range(ROUNDS):
                # The binding does the same for each message.
                message: Any = types.Message.__new__(types.Message)
                message.handle = 0
                message.finalizer = weakref.finalize(message, print)
                call(_sample, message)
                message.finalizer.detach()
    finally:
        runtime.call_import = real
