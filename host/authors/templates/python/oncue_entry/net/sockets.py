"""Replaces the native base of the `socket` module. A handler can only open TCP connections, to the
hosts and ports in `grants.sockets`."""

import _socket
import errno
import itertools
import os
import select
import selectors
import time
import weakref
from collections.abc import Iterable
from typing import Any

from . import tcp, waiting
from .tcp import Connection

# The open sockets, by descriptor. The numbers are above those of files.
_open: weakref.WeakValueDictionary[int, "Socket"] = weakref.WeakValueDictionary()
_descriptors = itertools.count(1 << 30)
# The C library may lack some of these constants.
DONT_WAIT = getattr(_socket, "MSG_DONTWAIT", 0)
SEND_FLAGS = DONT_WAIT | getattr(_socket, "MSG_NOSIGNAL", 0) | getattr(_socket, "MSG_MORE", 0)
RECEIVE_FLAGS = SEND_FLAGS | _socket.MSG_PEEK | _socket.MSG_WAITALL
TIMEOUT_OPTIONS = [getattr(_socket, it, None) for it in ("SO_RCVTIMEO", "SO_SNDTIMEO")]


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


def _resolve(host: str | bytes | None) -> list[str]:
    name = host.decode() if isinstance(host, bytes) else host or "localhost"
    return waiting.run(tcp.resolve(name))


def getaddrinfo(
    host: str | bytes | None, port: int | str | None, family: int = 0, socket_type: int = 0, *_: int
) -> list[tuple[int, int, int, str, tuple[str, int]]]:
    if socket_type not in (0, _socket.SOCK_STREAM):
        raise _socket.gaierror(_socket.EAI_NONAME, "a handler can only open TCP connections")
    found = [(_socket.AF_INET6 if ":" in it else _socket.AF_INET, it) for it in _resolve(host)]
    return [
        (kind, _socket.SOCK_STREAM, _socket.IPPROTO_TCP, "", (address, int(port or 0)))
        for kind, address in found
        if family in (_socket.AF_UNSPEC, kind)
    ]


def gethostbyname(host: str) -> str:
    if host == "localhost":
        return "127.0.0.1"
    if found := getaddrinfo(host, 0, _socket.AF_INET):
        return found[0][4][0]
    raise _socket.gaierror(_socket.EAI_NONAME, f"{host} has no IPv4 address")


def gethostbyaddr(address: str) -> None:
    raise _socket.herror(1, f"{address}: a handler cannot look up the name of an address")


class Socket:
    """The base class of `socket.socket`."""

    __slots__ = ("__dict__",)

    def __init__(self, family: int, kind: int, proto: int, fileno: int | None) -> None:
        if kind != _socket.SOCK_STREAM or fileno is not None:
            raise OSError(errno.ENOTSUP, "a handler can only open new TCP connections")
        self._family = family
        self._timeout = _socket.getdefaulttimeout()
        self._connection: Connection | None = None
        self._peer = ("", 0)
        self._has_cut_send = False
        self._descriptor = next(_descriptors)
        _open[self._descriptor] = self

    family = property(lambda self: self._family)
    type = property(lambda _: _socket.SOCK_STREAM)
    proto = property(lambda _: _socket.IPPROTO_TCP)
    timeout = property(lambda self: self._timeout)

    @property
    def connection(self) -> Connection:
        if self._connection is None:
            raise _error(errno.EBADF if self._descriptor < 0 else errno.ENOTCONN)
        return self._connection

    def take_over(self, other: "Socket") -> None:
        """Moves the connection and the settings of `other` to this socket, and closes `other`."""
        self._connection, other._connection = other._connection, None
        self._peer, self._timeout = other._peer, other._timeout
        other.close()

    def connect(self, address: tuple[Any, ...]) -> None:
        """Connects. This waits even if the socket is non-blocking."""
        if self._connection or self._descriptor < 0:
            raise _error(errno.EISCONN if self._connection else errno.EBADF)
        if not 0 <= int(address[1]) <= 65535:
            raise OverflowError("connect(): port must be 0-65535.")
        found = getaddrinfo(address[0], address[1], self._family)
        if not found:
            raise _error(errno.EAFNOSUPPORT)
        connection, peer = Connection(), found[0][4]
        try:
            waiting.run(connection.connect(*peer), self._timeout or None)
        except BaseException:
            connection.close()
            raise
        self._connection, self._peer = connection, peer

    def connect_ex(self, address: tuple[Any, ...]) -> int:
        try:
            self.connect(address)
        except _socket.gaierror:
            raise
        except OSError as error:
            return error.errno or errno.ETIMEDOUT
        return 0

    def recv(self, size: int, flags: int = 0) -> bytes:
        if size < 0:
            raise ValueError("negative buffersize in recv")
        if flags & ~RECEIVE_FLAGS or (flags & _socket.MSG_PEEK and flags & _socket.MSG_WAITALL):
            raise _error(errno.ENOTSUP)
        if size and (self._timeout == 0 or flags & DONT_WAIT) and not self.connection.can_read():
            raise _error(errno.EAGAIN)
        is_peek = bool(flags & _socket.MSG_PEEK)
        data = waiting.run(self.connection.read(size, is_peek), self._timeout)
        while flags & _socket.MSG_WAITALL and 0 < len(data) < size:
            try:
                more = self.recv(size - len(data), flags & DONT_WAIT)
            except OSError:
                # The bytes that were read must not be lost. A lasting error is raised again later.
                break
            if not more:
                break
            data += more
        return data

    def recv_into(self, buffer: Any, size: int = 0, flags: int = 0) -> int:
        view = memoryview(buffer).cast("B")
        if size > len(view):
            raise ValueError("buffer too small for requested bytes")
        data = self.recv(size or len(view), flags)
        view[: len(data)] = data
        return len(data)

    def send(self, data: Any, flags: int = 0) -> int:
        """Sends all of the data. This waits even if the socket is non-blocking."""
        view = memoryview(data).cast("B")
        if flags & ~SEND_FLAGS:
            raise _error(errno.ENOTSUP)
        if self._has_cut_send:
            raise OSError(errno.EPIPE, "an earlier send timed out part-way; open a new connection")
        try:
            waiting.run(self.connection.write(view), self._timeout or None)
        except TimeoutError:
            # A caller that tries again would send the start of the data twice.
            self._has_cut_send = True
            raise
        return len(view)

    def sendall(self, data: Any, flags: int = 0) -> None:
        self.send(data, flags)

    def bind(self, *_: object) -> None:
        raise OSError(errno.EACCES, "a handler cannot bind a socket or listen on it")

    listen = bind

    def settimeout(self, timeout: float | None) -> None:
        if timeout is not None and timeout < 0:
            raise ValueError("Timeout value out of range")
        self._timeout = timeout

    def gettimeout(self) -> float | None:
        return self._timeout

    def setblocking(self, is_blocking: bool) -> None:
        self._timeout = None if is_blocking else 0.0

    def getblocking(self) -> bool:
        return self._timeout != 0

    def setsockopt(self, level: int, option: int, *_: object) -> None:
        """Refuses a timeout. Other options have no effect, because the host chooses them."""
        if level == _socket.SOL_SOCKET and option in TIMEOUT_OPTIONS:
            raise OSError(errno.ENOPROTOOPT, "a handler cannot set this option; use settimeout")

    def getsockopt(self, level: int, option: int) -> int:
        is_type = (level, option) == (_socket.SOL_SOCKET, _socket.SO_TYPE)
        return _socket.SOCK_STREAM if is_type else 0

    def getpeername(self) -> tuple[str, int]:
        if self._connection is None:
            raise _error(errno.ENOTCONN)
        return self._peer

    def getsockname(self) -> tuple[str, int]:
        return self.connection.local_address()

    def fileno(self) -> int:
        return self._descriptor

    def shutdown(self, how: int) -> None:
        self.connection.shut_down(how)
        if how != _socket.SHUT_RD and not self._has_cut_send:
            waiting.run(self.connection.wait_for_tls_close(), self._timeout or None)

    def close(self) -> None:
        if self._connection:
            self._connection.close()
        _open.pop(self._descriptor, None)
        self._connection, self._descriptor = None, -1


def _connection_of(item: Any) -> Connection:
    socket = _open.get(item if isinstance(item, int) else item.fileno())
    if socket is None:
        raise _error(errno.EBADF)
    return socket.connection


def select_sockets(
    readers: Iterable[Any], writers: Iterable[Any], _: Iterable[Any], timeout: float | None = None
) -> tuple[list[Any], list[Any], list[Any]]:
    """Replaces `select.select`. A socket is always writable, because `send` waits."""
    connections = [(item, _connection_of(item)) for item in readers]
    writable = list(writers)
    if any((it if isinstance(it, int) else it.fileno()) < 0 for it in writable):
        raise _error(errno.EBADF)
    if timeout is not None and timeout < 0:
        raise ValueError("timeout must be non-negative")
    deadline = None if timeout is None else time.monotonic() + timeout
    while True:
        readable = [item for item, connection in connections if connection.can_read()]
        left = None if deadline is None else deadline - time.monotonic()
        if readable or writable or (left is not None and left <= 0):
            return readable, writable, []
        if not connections and left is None:
            raise _error(errno.EDEADLK)
        waiting.ready([connection.readable for _, connection in connections], left)


def prepare() -> None:
    """Replaces the native parts before `socket` is built from them."""
    vars(_socket).update(
        socket=Socket,
        SocketType=Socket,
        getaddrinfo=getaddrinfo,
        gethostbyaddr=gethostbyaddr,
        gethostbyname=gethostbyname,
        gethostname=lambda: "localhost",
    )
    # Libraries fall back to `select` where `poll` is missing.
    vars(select).pop("poll", None)
    vars(select).update(select=select_sockets)
    selector = selectors.SelectSelector
    selector._select = staticmethod(select_sockets)  # type: ignore[attr-defined]
    vars(selectors).update(DefaultSelector=selector, PollSelector=selector)
