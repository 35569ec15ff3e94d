"""A file system in memory, since the host gives a handler no files. It has the read-only files that
`archive` adds, and a writable `/tmp`, which lasts as long as the instance. During the build, paths
outside `/tmp` still refer to the real files. Permissions are stored but, as for the root user, not
enforced."""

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
from types import FrameType, SimpleNamespace
from typing import Any

from . import imports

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
UMASK = 0o022

_open: dict[int, "_File"] = {}
_descriptors = itertools.count(FIRST_DESCRIPTOR)
_inodes = itertools.count(1)
_is_building = True
_latest_time = PACKED_AT * 10**9
# `lookups` sets these. They take a path, the errno of a miss, and whether the real files are used.
check_listing: Callable[[Any, bool], None] | None = None
check_miss: Callable[[Any, int | None, bool], None] | None = None


def _now() -> int:
    """Returns a new timestamp in nanoseconds. No two are equal, even as floats, because `filecmp`
    and caches assume that files with the same size and time have the same content."""
    global _latest_time
    # Reading the clock during the build would make each instance import the project again.
    _latest_time = max(_latest_time + 1000, 0 if _is_building else time.time_ns())
    return _latest_time


class _Inode:
    """The metadata of a temporary file or folder."""

    def __init__(self, permissions: int) -> None:
        self.number, self.links = next(_inodes), 1
        self.permissions = stat.S_IMODE(permissions) & ~UMASK
        self.accessed = self.modified = self.changed = _now()

    def touch(self) -> None:
        self.modified = self.changed = _now()


class _Content(_Inode, bytearray):
    pass


class _Folder(_Inode, dict[str, Any]):
    def link(self, name: str, node: _Inode) -> None:
        if name in self:
            self.unlink(name)
        self[name], node.links, node.changed = node, 1, _now()
        self.touch()

    def unlink(self, name: str) -> _Inode:
        node: _Inode = self.pop(name)
        node.links = 0
        self.touch()
        return node


class _Omitted:
    """A file that is listed, but whose content is not in the component."""

    __slots__ = ("is_imported", "size")

    def __init__(self, size: int, is_imported: bool) -> None:
        self.size, self.is_imported = size, is_imported

    def __len__(self) -> int:
        return self.size


class _Unlisted(dict[str, Any]):
    """A folder whose entries the build did not record."""


# A folder is a dictionary. A read-only file is a tuple of its size and its compressed content.
Node = dict[str, Any] | _Content | _Omitted | tuple[int, bytes]
_root: dict[str, Any] = {"tmp": _Folder(0o777)}


def _error(number: int, path: object = None) -> OSError:
    hint = f"; a handler can write only in {TEMPORARY}" if number == errno.EROFS else ""
    return OSError(number, os.strerror(number) + hint, path)


def _omitted_error(path: Any, node: _Omitted) -> Exception:
    """Returns the error for opening an omitted file. It is normally not an `OSError`, which
    `ConfigParser.read` and many other callers take to mean that an optional file is absent."""
    name = os.fsdecode(path)
    fix = "import it with an import statement" if name.endswith(".py") else "read it"
    reason = f"the build did not copy this file into the component; {fix} in top-level code"
    # Tracebacks, warnings and `inspect` look for source code, and work without it.
    wants_source = node.is_imported
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        function, module = frame.f_code.co_name, frame.f_globals.get("__name__", "")
        is_loader = module.partition(".")[0] in ("importlib", "_frozen_importlib_external")
        caller = frame.f_back.f_globals.get("__name__") if frame.f_back else None
        # The project's own code calls `linecache` to read data.
        is_traceback = module == "linecache" and caller != module and caller not in imports.own
        if is_traceback or (is_loader and function == "get_source"):
            wants_source = True
            break
        # Except in `get_source`, a loader needs the content.
        wants_source = wants_source and function != "get_data"
        frame = frame.f_back
    if node.is_imported:
        reason = "the component has this module but not its source; import it by its usual name"
        reason += ", or read the file in top-level code"
    if wants_source:
        return FileNotFoundError(errno.ENOENT, reason, path)
    return RuntimeError(f'cannot load "{name}": {reason}')


def _unlisted_error(path: Any) -> RuntimeError:
    return RuntimeError(
        f'cannot search "{os.fsdecode(path)}": the build did not record the folder, because it is '
        "too large or belongs to a tool; search a narrower path, or do so in top-level code"
    )


def _absolute(path: Any) -> str:
    return os.path.normpath("/" + os.fsdecode(path).lstrip("/"))


def _is_temporary(path: Any) -> bool:
    return f"{_absolute(path)}/".startswith(f"{TEMPORARY}/")


def _text(path: Any) -> str:
    if not (text := os.fsdecode(path)):
        raise _error(errno.ENOENT, path)
    if "\0" in text:
        raise ValueError("embedded null byte")
    return text


def _find(path: Any) -> Node:
    if isinstance(path, int):
        return _file(path).node
    nodes: list[Node] = [_root]
    for name in _text(path).split("/"):
        if not isinstance(folder := nodes[-1], dict):
            raise _error(errno.ENOTDIR, path)
        if name == "..":
            nodes = nodes[:-1] or nodes
        elif name in folder:
            nodes.append(folder[name])
        elif name not in ("", "."):
            if isinstance(folder, _Unlisted):
                raise _unlisted_error(path)
            raise _error(errno.ENOENT, path)
    return nodes[-1]


def _inode(path: Any) -> _Inode:
    if not isinstance(node := _find(path), _Inode):
        raise _error(errno.EROFS, path)
    return node


def _folder(path: Any) -> dict[str, Any]:
    if not isinstance(node := _find(path), dict):
        raise _error(errno.ENOTDIR, path)
    if isinstance(node, _Unlisted):
        raise _unlisted_error(path)
    return node


def _writable(path: Any) -> tuple[_Folder, str]:
    """Returns the folder and the name of a path that may be created or removed."""
    parent, name = os.path.split(_text(path).rstrip("/"))
    if not (_is_temporary(parent) and isinstance(folder := _folder(parent), _Folder)):
        raise _error(errno.EROFS, path)
    if name in (".", ".."):
        raise _error(errno.EINVAL, path)
    return folder, name


def _add(path: str, node: Node) -> None:
    """Adds a node and the folders above it, unless the path exists."""
    *folders, name = path.strip("/").split("/")
    folder = _root
    for part in folders:
        folder = folder.setdefault(part, {})
    folder.setdefault(name, node)


def add(path: str, content: bytes) -> int:
    """Adds a read-only file, and returns the number of bytes that it occupies."""
    compressed = zlib.compress(content, 1)
    _add(path, (len(content), compressed))
    return len(compressed)


def add_name(path: str, size: int, is_imported: bool) -> None:
    """Adds a file that appears in listings but cannot be opened."""
    _add(path, _Omitted(size, is_imported))


def add_folder(path: str, is_listed: bool) -> None:
    """Adds a read-only folder. Searching a folder that is not listed raises an error."""
    _add(path, {} if is_listed else _Unlisted())


class _File(io.RawIOBase):
    def __init__(self, node: _Content | tuple[int, bytes], flags: int) -> None:
        self.node, self._flags, self._position = node, flags, 0
        self.content: Any = zlib.decompress(node[1]) if isinstance(node, tuple) else node
        self._descriptor = next(_descriptors)
        self.name: object = self._descriptor
        self.mode = "rb+" if self.writable() else "rb"

    def _check(self, is_allowed: bool = True) -> None:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        if not is_allowed:
            raise io.UnsupportedOperation(errno.EBADF, "the file is not open for this operation")

    def fileno(self) -> int:
        self._check()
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
        self._check(self.readable())
        buffer = memoryview(buffer).cast("B")
        data = self.content[self._position : self._position + len(buffer)]
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)

    def write(self, data: Any) -> int:
        self._check(self.writable())
        if not (size := memoryview(data).nbytes):
            return 0
        start = len(self.content) if self._flags & os.O_APPEND else self._position
        self.content += bytes(max(0, start - len(self.content)))
        self._position = start + size
        self.content[start : self._position] = data
        self.content.touch()
        return size

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._check()
        position = int.__index__(offset) + (0, self._position, len(self.content))[whence]
        if position < 0 or whence < 0:
            raise _error(errno.EINVAL)
        self._position = position
        return position

    def truncate(self, size: int | None = None) -> int:
        self._check(self.writable())
        size = self._position if size is None else size
        if size < 0:
            raise _error(errno.EINVAL)
        self.content[size:] = bytes(max(0, size - len(self.content)))
        self.content.touch()
        return size

    def close(self) -> None:
        _open.pop(self._descriptor, None)
        super().close()


class _Null(_File):
    """Replaces `os.devnull`."""

    def write(self, data: Any) -> int:
        self._check(self.writable())
        return memoryview(data).nbytes


class _Borrowed(io.RawIOBase):
    """A view of a file that does not close it, for `open(descriptor, closefd=False)`."""

    def __init__(self, file: _File) -> None:
        names = "fileno readable writable seekable readinto write seek truncate name mode"
        vars(self).update((name, getattr(file, name)) for name in names.split())


def _file(descriptor: int) -> _File:
    if descriptor not in _open:
        raise _error(errno.EBADF)
    return _open[descriptor]


def _open_path(path: Any, flags: int, mode: int = 0o666) -> _File:
    if _absolute(path) == os.devnull:
        return _Null(_Content(mode), flags)
    if flags & (os.O_CREAT | os.O_TRUNC) or flags & os.O_ACCMODE != os.O_RDONLY:
        folder, name = _writable(path)
        if flags & os.O_CREAT:
            if _text(path).endswith("/"):
                raise _error(errno.EISDIR, path)
            if name not in folder:
                folder.link(name, _Content(mode))
            elif flags & os.O_EXCL:
                raise _error(errno.EEXIST, path)
    node = _find(path)
    if isinstance(node, dict):
        raise _error(errno.EISDIR, path)
    if flags & os.O_DIRECTORY:
        raise _error(errno.ENOTDIR, path)
    if isinstance(node, _Omitted):
        raise _omitted_error(path, node)
    if flags & os.O_TRUNC and isinstance(node, _Content):
        node.clear()
        node.touch()
    return _File(node, flags)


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
    if kind not in FLAGS or len(set(mode)) < len(mode) or {"b", "t"} <= set(mode):
        raise ValueError(f"invalid mode: {mode!r}")
    if "b" in mode and (encoding, errors, newline) != (None, None, None):
        raise ValueError("binary mode doesn't take an encoding, errors or newline argument")
    if "b" not in mode and buffering == 0:
        raise ValueError("can't have unbuffered text I/O")
    if not closefd and not isinstance(file, int):
        raise ValueError("Cannot use closefd=False with file name")
    flags = FLAGS[kind] | (
        os.O_RDWR if "+" in mode else os.O_WRONLY if FLAGS[kind] else os.O_RDONLY
    )
    raw: Any
    if isinstance(file, int):
        raw = _file(file) if closefd else _Borrowed(_file(file))
    else:
        raw = _file(opener(file, flags)) if opener else _open_path(file, flags)
        raw.name = os.fspath(file)
    raw.mode = kind.replace("w", "r") + "b+" if "+" in mode else kind + "b"
    if kind == "a":
        raw.seek(0, os.SEEK_END)
    if buffering == 0:
        return raw
    buffered: Any = io.BufferedWriter if FLAGS[kind] else io.BufferedReader
    size = buffering if buffering > 1 else io.DEFAULT_BUFFER_SIZE
    stream = io.BufferedRandom(raw, size) if "+" in mode else buffered(raw, size)
    if "b" in mode:
        return stream
    text: Any = io.TextIOWrapper(stream, encoding, errors, newline, line_buffering=buffering == 1)
    text.mode = mode
    return text


def _stat(path: Any, **_: object) -> os.stat_result:
    node = _find(path)
    if isinstance(node, dict):
        kind, permissions, size = stat.S_IFDIR, 0o700, 0
    else:
        kind, permissions = stat.S_IFREG, 0o600
        size = node[0] if isinstance(node, tuple) else len(node)
    if isinstance(node, _Inode):
        identity = (kind | node.permissions, node.number, 2, node.links)
        times = [node.accessed, node.modified, node.changed]
    else:
        identity = (kind | permissions, id(node), 1, 1)
        # The address makes each file's time distinct, for the reason given in `_now`.
        times = [PACKED_AT * 10**9 + id(node) % 2**32 * 1000] * 3
    extra: dict[str, float] = {"st_blksize": io.DEFAULT_BUFFER_SIZE, "st_blocks": -(-size // 512)}
    for name, value in zip(("st_atime", "st_mtime", "st_ctime"), times, strict=True):
        extra |= {name: value // 10**9 + value % 10**9 * 1e-9, f"{name}_ns": value}
    return os.stat_result((*identity, 0, 0, size, *(it // 10**9 for it in times)), extra)


def _list(path: Any = None) -> list[Any]:
    names = _folder("." if path is None else path)
    return list(map(os.fsencode, names) if path and isinstance(os.fspath(path), bytes) else names)


class _Entry:
    """Replaces `os.DirEntry`."""

    def __init__(self, folder: str, name: str) -> None:
        self.name, self.path = name, os.path.join(folder, name)
        self._is_folder = isinstance(_find(self.path), dict)
        self._status: os.stat_result | None = None

    def __fspath__(self) -> str:
        return self.path

    def is_dir(self, **_: object) -> bool:
        return self._is_folder

    def is_file(self, **_: object) -> bool:
        return not self.is_dir()

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink

    def stat(self, **_: object) -> os.stat_result:
        self._status = self._status or _stat(self.path)
        return self._status


class _Scan:
    """Replaces the iterator of `os.scandir`."""

    def __init__(self, path: Any = ".") -> None:
        self._entries = iter([_Entry(os.fspath(path), name) for name in _list(path)])

    def __iter__(self) -> Iterator[_Entry]:
        return self

    def __next__(self) -> _Entry:
        return next(self._entries)

    def __enter__(self) -> "_Scan":
        return self

    def close(self, *_: object) -> None:
        self._entries = iter([])

    __exit__ = close


def _make_folder(path: Any, mode: int = 0o777, **_: object) -> None:
    if os.path.exists(_text(path).rstrip("/") or "/"):
        raise _error(errno.EEXIST, path)
    folder, name = _writable(path)
    folder.link(name, _Folder(mode))


def _remove(path: Any, **_: object) -> None:
    if isinstance(_find(path), dict):
        raise _error(errno.EISDIR, path)
    folder, name = _writable(path)
    folder.unlink(name)


def _remove_folder(path: Any, **_: object) -> None:
    if _folder(path):
        raise _error(errno.ENOTEMPTY, path)
    folder, name = _writable(path)
    folder.unlink(name)


def _rename(source: Any, target: Any, **_: object) -> None:
    node, (old, old_name), (new, new_name) = _find(source), _writable(source), _writable(target)
    if _absolute(target).startswith(f"{_absolute(source)}/"):
        raise _error(errno.EINVAL, target)
    if _text(target).endswith("/") and not isinstance(node, dict):
        raise _error(errno.ENOTDIR, target)
    if new.get(new_name, node) is not node:
        (_remove_folder if isinstance(node, dict) else _remove)(target)
    new.link(new_name, old.unlink(old_name))


def _access(path: Any, mode: int, **_: object) -> bool:
    if (mode & os.W_OK and not _is_temporary(path)) or not os.path.exists(path):
        return False
    return not mode & os.X_OK or bool(_stat(path).st_mode & (stat.S_IFDIR | 0o111))


def _change_mode(path: Any, mode: int, **_: object) -> None:
    node = _inode(path)
    node.permissions, node.changed = stat.S_IMODE(mode), _now()


def _set_times(path: Any, times: Any = None, *, ns: Any = None, **_: object) -> None:
    if times is not None:
        if ns is not None:
            raise ValueError("utime: you may specify either 'times' or 'ns' but not both")
        ns = [int(it // 1) * 10**9 + int(it % 1 * 1e9) for it in times]
    node, now = _inode(path), _now()
    node.accessed, node.modified = (now, now) if ns is None else map(int.__index__, ns)
    node.changed = now


def _truncate(path: Any, length: int) -> None:
    (_file(path) if isinstance(path, int) else _open_path(path, os.O_WRONLY)).truncate(length)


OS_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "access": _access,
    "chmod": _change_mode,
    "close": lambda descriptor: _file(descriptor).close(),
    "fstat": _stat,
    "fsync": lambda file: _file(file).flush(),
    "ftruncate": _truncate,
    "listdir": _list,
    "lseek": lambda descriptor, offset, whence: _file(descriptor).seek(offset, whence),
    "lstat": _stat,
    "mkdir": _make_folder,
    "open": lambda path, flags, mode=0o777, **_: _open_path(path, flags, mode).fileno(),
    "read": lambda descriptor, size: _file(descriptor).read(size),
    "remove": _remove,
    "rename": _rename,
    "replace": _rename,
    "rmdir": _remove_folder,
    "scandir": _Scan,
    "stat": _stat,
    "truncate": _truncate,
    "unlink": _remove,
    "utime": _set_times,
    "write": lambda descriptor, data: _file(descriptor).write(data),
}


def _is_lookup(name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    """Returns whether a call of the named file function only reads."""
    mode = args[1] if len(args) > 1 else kwargs.get("flags", kwargs.get("mode", "r"))
    if name == "access":
        return not mode & os.W_OK
    if name == "open" and isinstance(mode, str):
        return mode.strip("bt") == "r"
    if name == "open":
        return mode & os.O_ACCMODE == os.O_RDONLY and not mode & (os.O_CREAT | os.O_TRUNC)
    return name in ("listdir", "lstat", "scandir", "stat")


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
        if not is_real and any(kwargs[it] is not None for it in kwargs if it.endswith("dir_fd")):
            raise NotImplementedError("a handler cannot use dir_fd; pass the whole path")
        name = self.__name__
        has_path = not isinstance(target, int) and kwargs.get("dir_fd") is None
        if check_listing and has_path and name in ("listdir", "scandir"):
            check_listing(target, is_real)
        try:
            result = (self._real if is_real else self._replacement)(*args, **kwargs)
        except OSError as error:
            if check_miss and has_path and _is_lookup(name, args, kwargs):
                check_miss(target, error.errno, is_real)
            raise
        # The real `access` returns False instead of raising an error.
        if result is False and is_real and has_path and _is_lookup(name, args, kwargs):
            os.path.exists(target)
        return result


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
