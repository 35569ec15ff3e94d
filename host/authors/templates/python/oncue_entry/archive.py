"""Copies the standard library and the installed packages into the snapshot, so that a library can
import a module late, read its data files and look up its own version. The project's own files are
not copied, because its folder may hold secrets. Only their names and sizes are recorded."""

import contextlib
import errno
import os
import sys
from collections import Counter, deque
from collections.abc import Callable, Iterator

from . import files, lookups
from .imports import KIT, PROJECT, compiled, has_run, own, variables_of

# The limit for all files together, after compression.
MAX_BYTES = 32 << 20
STANDARD_LIBRARY = os.path.dirname(contextlib.__file__)
# Parts of the standard library and of a virtual environment that a handler cannot use.
UNUSED = {"_pyrepl", "curses", "ensurepip", "idlelib", "pydoc_data", "tkinter", "turtledemo"}
UNUSED |= {"bin", "componentize_py", "config-3.14-wasm32-wasi", "pip", "setuptools", "venv"}
UNUSED_ENDINGS = (".a", ".c", ".dll", ".dylib", ".exe", ".h", ".pxd", ".pyd", ".pyi", ".pyx", ".so")
# The limit for the names recorded in the project's subfolders, because each name takes memory.
MAX_NAMES = 10_000
TOOL_FOLDERS = {".git", ".hg", ".mypy_cache", ".ruff_cache", ".tox", ".venv", "node_modules"}
# The import system and `importlib.metadata` would open these if they were listed.
HIDDEN_ENDINGS = ("__pycache__", ".dist-info", ".egg-info")

# Further folders to leave out, and the functions that adapters register to choose them.
excluded: set[str] = set()
before_packing: list[Callable[[], None]] = []


def has_requirements() -> bool:
    """Returns whether build.sh has installed packages for the project, besides its own tools."""
    with contextlib.suppress(FileNotFoundError), open(f"{PROJECT}requirements.txt", "rb") as file:
        return any(line.strip()[:1] not in (b"", b"#") for line in file)
    return False


def _has_distributions(folder: str) -> bool:
    return any(name.endswith(".dist-info") for name in os.listdir(folder))


def package_folders() -> list[str]:
    """Returns the folders from which the project has imported installed packages, and the folder
    with its requirements, which a handler can also find by a search, as for entry points."""
    paths = list(_imported_files())
    paths += (spec.origin or "" for spec in compiled.values())
    # componentize-py mounts the project at /0, and each folder of packages at the next number.
    folders = (it for it in sys.path if it[1:].isdigit() and f"{it}/" != PROJECT)
    return [
        it
        for it in folders
        if any(path.startswith(f"{it}/") for path in paths)
        or (has_requirements() and _has_distributions(it))
    ]


def _imported_files(is_wanted: Callable[[str], bool] = bool) -> set[str]:
    modules = [module for name, module in list(sys.modules.items()) if is_wanted(name)]
    return {variables_of(it).get("__file__") or "" for it in modules}


def _walk(path: str) -> Iterator[str]:
    if not os.path.isdir(path):
        yield path
    elif path not in excluded and not path.endswith("/__pycache__"):
        for name in os.listdir(path):
            yield from _walk(f"{path}/{name}")


def pack() -> None:
    """Copies the files. The sources of modules that are already imported are only listed."""
    for prepare in before_packing:
        prepare()
    # A lazy module still needs its source.
    imported = _imported_files(has_run)
    tops = [*(folder.rstrip("/") for folder in KIT), f"{PROJECT}out/time-zones"]
    for folder in (STANDARD_LIBRARY, *package_folders()):
        tops += (f"{folder}/{name}" for name in os.listdir(folder) if name not in UNUSED)
    sizes: Counter[str] = Counter()
    for top in filter(os.path.exists, tops):
        for path in _walk(top):
            # An `__init__.py` stays, because it marks its folder as a package.
            if path in imported and not path.endswith("/__init__.py"):
                files.add_name(path, os.path.getsize(path), is_imported=True)
            elif not path.endswith(UNUSED_ENDINGS):
                with open(path, "rb") as file:
                    sizes[os.path.basename(top)] += files.add(path, file.read())
        if sizes.total() > MAX_BYTES:
            largest = ", ".join(f"{name} ({size >> 20} MiB)" for name, size in sizes.most_common(3))
            error = RuntimeError(f"the installed packages exceed {MAX_BYTES >> 20} MiB")
            error.add_note(f"error: {error}; the largest are {largest}")
            error.add_note("help: delete .venv, and list only what the handler needs")
            raise error


def _entries(folder: str) -> list[str] | None:
    """Returns the paths in a folder of the project, or `None` if they are not to be recorded."""
    if os.path.basename(folder) in TOOL_FOLDERS:
        return None
    try:
        names = os.listdir(folder)
    except OSError:
        return None
    return [f"{folder}/{name}" for name in names if not name.endswith(HIDDEN_ENDINGS)]


def list_project() -> None:
    """Records the names of the project's files, so that a search does not silently miss them.
    Call it after `pack`, whose files it does not replace."""
    imported = _imported_files()
    imported.update(spec.origin or "" for spec, _ in own.values())
    # The search is breadth-first, so that the limit affects the deepest folders.
    paths, remaining = deque(_entries(PROJECT.rstrip("/")) or ()), MAX_NAMES
    while paths:
        path = paths.popleft()
        if not os.path.isdir(path):
            # A symbolic link may be broken, or lead out of the folders that the build can read.
            try:
                size = os.path.getsize(path)
            except OSError as error:
                size = 0
                if error.errno == errno.EPERM:
                    lookups.warn_of_link(path)
            files.add_name(path, size, is_imported=path in imported)
            continue
        entries = _entries(path)
        if entries is None or len(entries) > remaining or f"{path}/pyvenv.cfg" in entries:
            files.add_folder(path, is_listed=False)
        else:
            files.add_folder(path, is_listed=True)
            paths += entries
            remaining -= len(entries)
