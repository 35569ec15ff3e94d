"""The asyncio transport for a TCP connection. Other tasks run while it waits for data. Connecting
and writing block, so no written data is left in a buffer when the handler returns."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable
from typing import Any

from .. import leftovers

# The maximum number of bytes in one read.
READ = 65536


class Transport(asyncio.Transport):
    def __init__(self, loop: Any, sock: Any, protocol: Any) -> None:
        super().__init__({"peername": sock.getpeername(), "sockname": sock.getsockname()})
        self._loop, self._socket, self._protocol = loop, sock, protocol
        # The protocol's callbacks belong to the unit of work that opened the connection.
        self._context = leftovers.capture()
        self._is_closing = self._is_reading = self._has_ended = self._has_sent_eof = False

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "sslcontext":
            return getattr(self._socket, "context", default)
        return self._socket if name == "socket" else super().get_extra_info(name, default)

    def get_protocol(self) -> Any:
        return self._protocol

    def set_protocol(self, protocol: Any) -> None:
        self._protocol = protocol

    def is_reading(self) -> bool:
        return self._is_reading

    def resume_reading(self) -> None:
        if not (self._is_closing or self._has_ended):
            self._is_reading = True
            self._loop.watch(self._socket.connection.readable, self._read, self._context)

    def pause_reading(self) -> None:
        if self._is_reading:
            self._is_reading = False
            self._loop.unwatch(self._socket.connection.readable)

    def _read(self) -> None:
        try:
            if not self._socket.connection.can_read():
                return
            if data := self._socket.recv(READ):
                self._deliver(data)
                return
        except OSError as error:
            self._close(error)
            return
        self._has_ended = True
        self.pause_reading()
        if not self._protocol.eof_received():
            self.close()

    def _deliver(self, data: bytes) -> None:
        if not isinstance(self._protocol, asyncio.BufferedProtocol):
            self._protocol.data_received(data)
            return
        while data:
            buffer = memoryview(self._protocol.get_buffer(len(data)))
            count = min(len(buffer), len(data))
            buffer[:count], data = data[:count], data[count:]
            self._protocol.buffer_updated(count)

    def write(self, data: Any) -> None:
        if self._has_sent_eof and not self._is_closing:
            raise RuntimeError("Cannot call write() after write_eof()")
        try:
            self._socket.sendall(data)
        except OSError as error:
            self._close(error)

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self._has_sent_eof = True
        self._socket.shutdown(socket.SHUT_WR)

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Does nothing, because there is no write buffer."""

    def start_tls(self, context: ssl.SSLContext, server_hostname: str | None) -> None:
        self.pause_reading()
        try:
            self._socket = context.wrap_socket(self._socket, server_hostname=server_hostname)
        except OSError as error:
            self._close(error)
            raise
        self.resume_reading()

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        # Without the alert `close_notify`, a server may discard the data as truncated.
        if isinstance(self._socket, ssl.SSLSocket):
            with contextlib.suppress(OSError):
                self.write_eof()
        self._close(None)

    def abort(self) -> None:
        self._close(None)

    def _close(self, error: OSError | None) -> None:
        if not self._is_closing:
            self._is_closing = True
            self.pause_reading()
            self._socket.close()
            if not self._loop.is_closed():
                self._loop.call_soon(self._report_loss, error, context=self._context)

    def _report_loss(self, error: OSError | None) -> None:
        self._protocol.connection_lost(error)


def connect(
    loop: Any,
    factory: Callable[[], Any],
    address: tuple[str | None, int | None],
    options: dict[str, Any],
) -> tuple[Transport, Any]:
    """Implements `loop.create_connection`."""
    if options.get("server_hostname") is not None and not options.get("ssl"):
        raise ValueError("server_hostname is only meaningful with ssl")
    sock = options.get("sock") or socket.create_connection(
        (address[0], address[1] or 0), source_address=options.get("local_addr")
    )
    if context := options.get("ssl"):
        context = ssl.create_default_context() if context is True else context
        name = options.get("server_hostname") or address[0]
        sock = context.wrap_socket(sock, server_hostname=name)
    protocol = factory()
    transport = Transport(loop, sock, protocol)
    transport.resume_reading()
    protocol.connection_made(transport)
    return transport, protocol
