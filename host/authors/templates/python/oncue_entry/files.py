"""A file system in memory, since the host gives a handler no files. It has the read-only files that
`archive` adds, and a writable `/tmp`, which lasts as long as the instance. During the build, paths
outside `/tmp` still refer to the real files."""

import _io
import builtins
import errno
import io
import itertools
import os
import stat
import sys
import time
import zlib
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

TEMPORARY = "/tmp"
# The descriptors of these files begin above those that the C library uses.
FIRST_DESCRIPTOR = 1000
# The modification time of the read-only files: 2000-01-01, because ZIP has no dates before 1980.
PACKED_AT = 946684800
FLAGS = {
    "r": 0,
    "w": os.O_CREAT | os.O_TRUNC,
    "x": os.O_CREAT | os.O_EXCL,
    "a": os.O_CREAT | os.O_APPEND,
}

# A folder is a dictionary, a temporary file is a bytearray, and a read-only file is a tuple of its
# size and its compressed content.
Node = dict[str, Any] | bytearray | tuple[int, bytes]
_root: dict[str, Any] = {"tmp": {}}
_open: dict[int, "_File"] = {}
_descriptors = itertools.count(FIRST_DESCRIPTOR)
_is_building = True


def _error(number: int, path: object = None) -> OSError:
    hint = f"; a handler can write only in {TEMPORARY}" if number == errno.EROFS else ""
    return OSError(number, os.strerror(number) + hint, path)


def _absolute(path: Any) -> str:
    return os.path.normpath(os.path.join("/", os.fsdecode(path)))


def _is_temporary(path: Any) -> bool:
    return f"{_absolute(path)}/".startswith(f"{TEMPORARY}/")


def _find(path: Any) -> Node:
    node: Node = _root
    for name in filter(None, _absolute(path).split("/")):
        if not isinstance(node, dict):
            raise _error(errno.ENOTDIR, path)
        if name not in node:
            raise _error(errno.ENOENT, path)
        node = node[name]
    return node


def _folder(path: Any) -> dict[str, Any]:
    if not isinstance(node := _find(path), dict):
        raise _error(errno.ENOTDIR, path)
    return node


def _writable(path: Any) -> tuple[dict[str, Any], str]:
    """Returns the folder and the name of a path that may be created or removed."""
    parent, name = os.path.split(_absolute(path))
    if not _is_temporary(parent):
        raise _error(errno.EROFS, path)
    return _folder(parent), name


def add(path: str, content: bytes) -> int:
    """Adds a read-only file, and returns the number of bytes that it occupies."""
    *folders, name = path.strip("/").split("/")
    folder = _root
    for part in folders:
        folder = folder.setdefault(part, {})
    folder[name] = (len(content), zlib.compress(content, 1))
    return len(folder[name][1])


class _File(io.RawIOBase):
    def __init__(self, content: bytearray, flags: int) -> None:
        self.content, self._flags, self._position = content, flags, 0
        self._descriptor = next(_descriptors)
        self.name: object = self._descriptor
        self.mode = "rb+" if self.writable() else "rb"

    def fileno(self) -> int:
        # Only a file whose descriptor is known needs an entry, which keeps the file alive.
        _open[self._descriptor] = self
        return self._descriptor

    def readable(self) -> bool:
        return self._flags & os.O_ACCMODE != os.O_WRONLY

    def writable(self) -> bool:
        return self._flags & os.O_ACCMODE != os.O_RDONLY

    def seekable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self.content[self._position : self._position + len(buffer)]
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)

    def write(self, data: Any) -> int:
        if self.closed or not self.writable():
            raise _error(errno.EBADF)
        start = len(self.content) if self._flags & os.O_APPEND else self._position
        self.content += bytes(max(0, start - len(self.content)))
        self._position = start + memoryview(data).nbytes
        self.content[start : self._position] = data
        return self._position - start

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        position = offset + (0, self._position, len(self.content))[whence]
        if position < 0:
            raise _error(errno.EINVAL)
        self._position = position
        return position

    def truncate(self, size: int | None = None) -> int:
        size = self._position if size is None else size
        self.content[size:] = bytes(max(0, size - len(self.content)))
        return size

    def close(self) -> None:
        _open.pop(self._descriptor, None)
        super().close()


class _Borrowed(io.RawIOBase):
    """A view of a file that does not close it, for `open(descriptor, closefd=False)`."""

    def __init__(self, file: _File) -> None:
        names = "fileno readable writable seekable readinto write seek truncate name mode"
        vars(self).update((name, getattr(file, name)) for name in names.split())


def _file(descriptor: int) -> _File:
    if descriptor not in _open:
        raise _error(errno.EBADF)
    return _open[descriptor]


def _open_path(path: Any, flags: int) -> _File:
    if _absolute(path) == os.devnull:
        return _File(bytearray(), flags)
    if flags & os.O_CREAT or flags & os.O_ACCMODE != os.O_RDONLY:
        folder, name = _writable(path)
        if flags & os.O_EXCL and name in folder:
            raise _error(errno.EEXIST, path)
        if flags & os.O_CREAT:
            folder.setdefault(name, bytearray())
    node = _find(path)
    if isinstance(node, dict):
        raise _error(errno.EISDIR, path)
    content = bytearray(zlib.decompress(node[1])) if isinstance(node, tuple) else node
    if flags & os.O_TRUNC:
        content.clear()
    return _File(content, flags)


def _open_stream(
    file: Any,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: Callable[[Any, int], int] | None = None,
) -> Any:
    kind = mode.strip("bt+")
    if kind not in FLAGS:
        raise ValueError(f"invalid mode: {mode!r}")
    flags = FLAGS[kind] | (
        os.O_RDWR if "+" in mode else os.O_WRONLY if FLAGS[kind] else os.O_RDONLY
    )
    raw: Any
    if isinstance(file, int):
        raw = _file(file) if closefd else _Borrowed(_file(file))
    else:
        raw = _file(opener(file, flags)) if opener else _open_path(file, flags)
        raw.name = os.fspath(file)
    raw.mode = kind + "b" + "+" * ("+" in mode)
    if kind == "a":
        raw.seek(0, os.SEEK_END)
    if buffering == 0:
        return raw
    buffered: Any = io.BufferedWriter if FLAGS[kind] else io.BufferedReader
    stream = io.BufferedRandom(raw) if "+" in mode else buffered(raw)
    if "b" in mode:
        return stream
    text: Any = io.TextIOWrapper(stream, encoding, errors, newline, line_buffering=buffering == 1)
    text.mode = mode
    return text


def _stat(path: Any, **_: object) -> os.stat_result:
    node = _file(path).content if isinstance(path, int) else _find(path)
    if isinstance(node, dict):
        mode, size = stat.S_IFDIR | 0o700, 0
    else:
        mode, size = stat.S_IFREG | 0o600, node[0] if isinstance(node, tuple) else len(node)
    changed = int(time.time()) if isinstance(path, int) or _is_temporary(path) else PACKED_AT
    extra = {"st_blksize": io.DEFAULT_BUFFER_SIZE}
    for name in ("st_atime", "st_mtime", "st_ctime"):
        extra |= {name: changed, f"{name}_ns": changed * 10**9}
    return os.stat_result((mode, id(node), 1, 1, 0, 0, size, changed, changed, changed), extra)


class _Entry:
    """Replaces `os.DirEntry`."""

    def __init__(self, folder: str, name: str) -> None:
        self.name, self.path = name, os.path.join(folder, name)

    def __fspath__(self) -> str:
        return self.path

    def is_dir(self, **_: object) -> bool:
        return isinstance(_find(self.path), dict)

    def is_file(self, **_: object) -> bool:
        return not self.is_dir()

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink

    def stat(self, **_: object) -> os.stat_result:
        return _stat(self.path)


class _Scan:
    """Replaces the iterator of `os.scandir`."""

    def __init__(self, path: Any = ".") -> None:
        self._entries = iter([_Entry(os.fsdecode(path), name) for name in _folder(path)])

    def __iter__(self) -> Iterator[_Entry]:
        return self

    def __next__(self) -> _Entry:
        return next(self._entries)

    def __enter__(self) -> "_Scan":
        return self

    def close(self, *_: object) -> None:
        pass

    __exit__ = close


def _make_folder(path: Any, *_: object, **__: object) -> None:
    if os.path.exists(path):
        raise _error(errno.EEXIST, path)
    folder, name = _writable(path)
    folder[name] = {}


def _remove(path: Any, **_: object) -> None:
    if isinstance(_find(path), dict):
        raise _error(errno.EISDIR, path)
    folder, name = _writable(path)
    del folder[name]


def _remove_folder(path: Any, **_: object) -> None:
    if _folder(path):
        raise _error(errno.ENOTEMPTY, path)
    folder, name = _writable(path)
    del folder[name]


def _rename(source: Any, target: Any, **_: object) -> None:
    node, (old, old_name), (new, new_name) = _find(source), _writable(source), _writable(target)
    if _absolute(target).startswith(f"{_absolute(source)}/"):
        raise _error(errno.EINVAL, target)
    if isinstance(new.get(new_name), dict) and (new[new_name] or not isinstance(node, dict)):
        raise _error(errno.EISDIR, target)
    new[new_name] = old.pop(old_name)


def _access(path: Any, mode: int, **_: object) -> bool:
    return os.path.exists(path) and (not mode & os.W_OK or _is_temporary(path))


def _ignore_change(path: Any, *_: object, **__: object) -> None:
    """Only checks that the file exists, because files have no permissions or stored times."""
    _stat(path)


OS_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "access": _access,
    "chmod": _ignore_change,
    "close": lambda descriptor: _file(descriptor).close(),
    "fstat": _stat,
    "fsync": _ignore_change,
    "ftruncate": lambda descriptor, size: _file(descriptor).truncate(size),
    "listdir": lambda path=".": list(_folder(path)),
    "lseek": lambda descriptor, offset, whence: _file(descriptor).seek(offset, whence),
    "lstat": _stat,
    "mkdir": _make_folder,
    "open": lambda path, flags, *_, **__: _open_path(path, flags).fileno(),
    "read": lambda descriptor, size: _file(descriptor).read(size),
    "remove": _remove,
    "rename": _rename,
    "replace": _rename,
    "rmdir": _remove_folder,
    "scandir": _Scan,
    "stat": _stat,
    "unlink": _remove,
    "utime": _ignore_change,
    "write": lambda descriptor, data: _file(descriptor).write(data),
}


class _Switch:
    """Calls the real function or its replacement, depending on the path or descriptor. Like a
    built-in function, it does not become a method when a class stores it."""

    def __init__(self, real: Any, replacement: Callable[..., Any]) -> None:
        self._real, self._replacement = real, replacement
        self.__name__ = self.__qualname__ = real.__name__

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        target = args[0] if args else kwargs.get("file", kwargs.get("path", "."))
        if isinstance(target, int):
            is_real = target < FIRST_DESCRIPTOR
        else:
            is_real = _is_building and not _is_temporary(target)
        return (self._real if is_real else self._replacement)(*args, **kwargs)


def install() -> None:
    """Redirects the file functions. Call it before libraries can keep references to them."""
    for name, replacement in OS_FUNCTIONS.items():
        setattr(os, name, _Switch(getattr(os, name), replacement))
    vars(builtins)["open"] = vars(io)["open"] = _Switch(_io.open, _open_stream)
    if tokenize := sys.modules.get("tokenize"):
        vars(tokenize)["_builtin_open"] = open


def end_build() -> None:
    """Stops using the real files, in the import system too."""
    global _is_building
    _is_building = False
    sys.dont_write_bytecode = True

    def open_code(path: str, *_: object) -> Any:
        return _open_stream(path, "rb")

    streams = SimpleNamespace(**vars(_io) | {"open_code": open_code, "FileIO": open_code})
    vars(sys.modules["_frozen_importlib_external"]).update(_os=os, _io=streams)
