"""Waits for the host's I/O. An operation is written once, as a generator that yields each pollable
that it waits for. `run` drives it in blocking code, and `event_loop.run` within asyncio."""

import contextlib
import time
from collections.abc import Generator, Sequence
from typing import TypeVar

from wit_world.imports import monotonic_clock, poll, streams

T = TypeVar("T")
Steps = Generator[poll.Pollable, None, T]


class HandshakeError(OSError):
    """The host could not establish TLS on a socket."""


def nanoseconds(seconds: float) -> int:
    """Converts a timeout to the host's unit and range."""
    return int(min(max(seconds, 0) * 1e9, 2**62))


def ready(pollables: Sequence[poll.Pollable], timeout: float | None) -> list[int]:
    """Waits until a pollable is ready or the timeout passes. Returns the ready ones' indexes."""
    if timeout is None:
        return poll.poll(list(pollables))
    if timeout <= 0:
        return [index for index, pollable in enumerate(pollables) if pollable.ready()]
    with monotonic_clock.subscribe_duration(nanoseconds(timeout)) as timer:
        return [index for index in poll.poll([*pollables, timer]) if index < len(pollables)]


def run(steps: Steps[T], timeout: float | None = None) -> T:
    """Runs an operation to its end. Raises `TimeoutError` if that takes longer than `timeout`."""
    deadline = None if timeout is None else time.monotonic() + timeout
    with contextlib.closing(steps):
        try:
            while True:
                pollable = next(steps)
                if not ready([pollable], None if deadline is None else deadline - time.monotonic()):
                    raise TimeoutError("timed out")
        except StopIteration as stop:
            result: T = stop.value
            return result


def write(stream: streams.OutputStream, data: bytes | bytearray | memoryview) -> Steps[None]:
    """Writes all of `data` to a stream, and flushes it."""
    rest = memoryview(data)
    with stream.subscribe() as pollable:
        while rest:
            if room := stream.check_write():
                stream.write(bytes(rest[:room]))
                rest = rest[room:]
            else:
                yield pollable
        stream.flush()
        while not stream.check_write():
            yield pollable
