"""Explains at build time why code cannot work in a handler, and what to use instead."""

import os
import sys
from collections.abc import Iterator, Sequence
from types import CodeType

NATIVE_ENDINGS = (".so", ".pyd")
SQL = "use oncue.sql, or SQLAlchemy with the URL postgresql+oncue://"
ARRAYS = "use the modules statistics, csv and sqlite3, or write this handler in Rust"
# Alternatives, by the top-level name of the native module.
ALTERNATIVES = {
    "_cffi_backend": "use hmac, hashlib, or a pure Python package such as rsa or ecdsa",
    "asyncpg": SQL,
    "cryptography": "use hmac, hashlib, or a pure Python package such as rsa or ecdsa",
    "lxml": "use xml.etree.ElementTree",
    "numpy": ARRAYS,
    "orjson": "use json",
    "pandas": ARRAYS,
    "PIL": "use pypng, or write this handler in Rust with the crate image",
    "psycopg": SQL,
    "psycopg2": SQL,
    "psycopg_binary": SQL,
    "pydantic_core": "list pydantic in requirements.txt, so that build.sh compiles it",
    "rpds": 'use fastjsonschema, or require "jsonschema<4.18"',
    "ujson": "use json",
}
# Modules of the standard library that this interpreter was built without.
MISSING = {"_bz2", "_ctypes", "_lzma", "_multiprocessing", "_zstd", "fcntl", "mmap", "pwd"}
MISSING |= {"_posixsubprocess", "grp", "resource", "termios"}
ONE_THREAD = (
    "a handler has one thread and cannot start processes; use asyncio, or ThreadPoolExecutor, "
    "which runs each function when it is submitted"
)
# Names that together show that the project's own code starts a thread or a process.
STARTS = (
    ("threading", {"Thread", "start"}),
    ("threading", {"Timer", "start"}),
    ("multiprocessing", {"Process", "start"}),
    ("multiprocessing", {"Pool"}),
    ("concurrent.futures", {"ProcessPoolExecutor"}),
    ("subprocess", {"Popen"}),
    ("subprocess", {"check_output"}),
    ("subprocess", {"run"}),
)

# The native modules whose import has failed, in order.
native: list[str] = []


def note_missing(name: str, path: Sequence[str] | None) -> None:
    """Records a module that was not found, if it is installed as a native extension."""
    prefix = name.rpartition(".")[2] + "."
    for folder in filter(os.path.isdir, sys.path if path is None else path):
        if any(it.startswith(prefix) and it.endswith(NATIVE_ENDINGS) for it in os.listdir(folder)):
            native.append(name)


def _chain(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__ or error.__context__


def explain(error: BaseException) -> str | None:
    """Returns the reason and an alternative, if an import failed on something unsupported."""
    for cause in _chain(error):
        if isinstance(cause, RuntimeError) and "start new thread" in str(cause):
            return ONE_THREAD
        if not isinstance(cause, ImportError):
            continue
        if cause.name in MISSING:
            return f"Python for WebAssembly has no {cause.name}; use a package that works without"
        # `from package import module` reports the package's name instead of the module's.
        wanted = (cause.name, f"{cause.name}.{getattr(cause, 'name_from', None)}")
        for name in set(native).intersection(wanted):
            instead = ALTERNATIVES.get(name.partition(".")[0], "use a pure Python package")
            return f"{name} is a native extension, which cannot run in WebAssembly; {instead}"
        if cause.name in ("psycopg", "psycopg2") or "no pq wrapper available" in str(cause):
            return f"PostgreSQL drivers need a native library; {SQL}"
    return None


def add_notes(error: Exception, place: str, needs_environment: bool) -> None:
    """Adds the lines that build.sh shows, which begin with "error:" or "help:"."""
    message = error.msg if isinstance(error, SyntaxError) and error.filename else error
    error.add_note(f"error: {place}{type(error).__name__}: {message}")
    if reason := explain(error):
        error.add_note(f"help: {reason}")
    elif isinstance(error, ModuleNotFoundError):
        error.add_note("help: packages go in requirements.txt, and must be pure Python")
    elif needs_environment and place:
        error.add_note(
            "help: the build imports the project without grants.environment. If a variable "
            "is missing, use os.getenv(NAME, DEFAULT): each instance reads it again."
        )


def check(module: str, codes: Sequence[CodeType]) -> None:
    """Fails if one of the project's modules starts a thread or a process."""
    names = {name for code in codes for name in code.co_names}
    for library, used in STARTS:
        if library in names and used <= names:
            raise RuntimeError(f"{module} uses {library}.{min(used)}, but {ONE_THREAD}")
