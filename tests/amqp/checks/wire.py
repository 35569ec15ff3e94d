"""A blocking AMQP connection that shows its caller every method. pamqp encodes the frames."""

import socket
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Self

from pamqp import frame
from pamqp.base import Frame
from pamqp.body import ContentBody
from pamqp.commands import Basic, Channel
from pamqp.commands import Connection as Methods
from pamqp.header import ContentHeader

from . import require

TIMEOUT = 60
FRAME_MAX = 131_072
FRAME_OVERHEAD = 8
METHOD_FRAME = 1
WITH_CONTENT = {Basic.Deliver, Basic.GetOk, Basic.Return}
CAPABILITIES = ("consumer_cancel_notify", "basic.nack", "authentication_failure_close")


class Closed(Exception):
    """The broker closed the connection or a channel when the caller expected a response."""

    def __init__(self, close: Any) -> None:
        super().__init__(f"{close.name} {close.reply_code} {close.reply_text}")
        self.code: int = close.reply_code


@dataclass
class Received:
    channel: int
    method: Any
    properties: Any = None
    body: bytes = b""


def encode(channel: int, method: Frame) -> bytes:
    return frame.marshal(method, channel)


@lru_cache(maxsize=1024)
def decode_method(data: bytes) -> Any:
    """Decodes a method frame. Most responses repeat, so the cache saves most of the work."""
    return frame.unmarshal(data)[2]


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        # Frames are sent together when the caller next reads.
        self.unsent = bytearray(b"AMQP\0\0\x09\x01")
        try:
            self.expect(Methods.Start)
            client: dict[str, Any] = {"capabilities": dict.fromkeys(CAPABILITIES, True)}
            self.call(0, Methods.StartOk(client, response="\0guest\0guest"), Methods.Tune)
            self.send(0, Methods.TuneOk(channel_max=64, frame_max=FRAME_MAX, heartbeat=0))
            self.call(0, Methods.Open(), Methods.OpenOk)
            self.open(1)
        except BaseException:
            self.drop()
            raise

    def open(self, channel: int) -> None:
        self.call(channel, Channel.Open(), Channel.OpenOk)

    def send(self, channel: int, method: Frame | bytes) -> None:
        """Queues a method, which the caller may have encoded with `encode` for this channel."""
        self.unsent += method if isinstance(method, bytes) else encode(channel, method)

    def publish(
        self, channel: int, method: Basic.Publish, properties: Basic.Properties, body: bytes
    ) -> None:
        self.send(channel, method)
        self.unsent += frame.marshal(ContentHeader(0, len(body), properties), channel)
        size = FRAME_MAX - FRAME_OVERHEAD
        for start in range(0, len(body), size):
            self.unsent += frame.marshal(ContentBody(body[start : start + size]), channel)

    def flush(self) -> None:
        if self.unsent:
            self.socket.sendall(self.unsent)
            self.unsent.clear()

    def read_exactly(self, size: int) -> bytes:
        data = self.input.read(size)
        if len(data) < size:
            raise ConnectionResetError("the broker closed the socket")
        return data

    def read_frame(self) -> tuple[int, Any]:
        start = self.read_exactly(7)
        data = start + self.read_exactly(int.from_bytes(start[3:]) + 1)
        value = decode_method(data) if start[0] == METHOD_FRAME else frame.unmarshal(data)[2]
        return int.from_bytes(start[1:3]), value

    def read(self) -> Received:
        """Returns the next method, with its content if it has any."""
        self.flush()
        received = Received(*self.read_frame())
        if type(received.method) in WITH_CONTENT:
            header = self.read_frame()[1]
            received.properties = header.properties
            while len(received.body) < header.body_size:
                received.body += self.read_frame()[1].value
        return received

    def expect(self, *kinds: type[Frame]) -> Received:
        """Returns the next method, which must be one of `kinds`."""
        received = self.read()
        if isinstance(received.method, Methods.Close | Channel.Close):
            raise Closed(received.method)
        require(isinstance(received.method, kinds), f"unexpected {received.method.name}")
        return received

    def call(self, channel: int, method: Frame, response: type[Frame]) -> Any:
        self.send(channel, method)
        return self.expect(response).method

    def drop(self) -> None:
        """Closes the socket without a closing handshake."""
        self.input.close()
        self.socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.drop()


class Confirms:
    """Tracks the unconfirmed publishes of a channel."""

    def __init__(self) -> None:
        self.published = 0
        self.pending: set[int] = set()

    def add(self) -> int:
        self.published += 1
        self.pending.add(self.published)
        return self.published

    def settle(self, confirm: Any) -> list[int]:
        """Returns the numbers of the publishes that a basic.ack or basic.nack covers."""
        last = confirm.delivery_tag
        require(last in self.pending, f"publish {last} was confirmed twice, or never sent")
        covered = sorted(it for it in self.pending if it <= last) if confirm.multiple else [last]
        self.pending.difference_update(covered)
        return covered
