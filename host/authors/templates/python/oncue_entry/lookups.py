"""Reports lookups that miss a file which plain Python would find when run from the project's
folder. It does not redirect paths or change the working directory, so writes are unaffected."""

import errno
import os
import posix
import sys
from types import FrameType
from typing import Any, NoReturn

from . import files, imports

# These modules probe paths for their own purposes, such as finding source code or packages.
EXEMPT_MODULES = ("importlib", "_frozen_importlib", "inspect", "linecache", "shutil", "zipimport")
EXEMPT_MODULES_OF_KIT = (f"{__package__}.archive", f"{__package__}.unsupported")
# These functions look up a path that need not exist.
EXEMPT_FUNCTIONS = {"_make_folder", "makedirs", "mkdir", "realpath"}
# The modules that only pass on their caller's path.
PATH_MODULES = {"configparser", "genericpath", "glob", "os", "pathlib", "posixpath"}
# The paths below the project's folder that are not the project's own files.
LIBRARY_FOLDERS = (*imports.KIT, f"{imports.PROJECT}.venv/", f"{imports.PROJECT}out/time-zones/")
LINK_PROBLEM = (
    "the build cannot follow a symbolic link that is absolute or leaves the project; "
    "replace the link with a copy"
)

warnings: set[str] = set()
_getcwd = os.getcwd
# Whether an absolute path may have been built from the working directory.
_uses_working_directory = False


def _direct_caller() -> FrameType | None:
    """Returns the project's frame that made the current call, unless a library made it."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if module in imports.own:
            return frame
        is_kit = module in (__name__, files.__name__)
        if not is_kit and module.partition(".")[0] not in PATH_MODULES:
            break
        frame = frame.f_back
    return None


def _is_exempt() -> bool:
    frame: FrameType | None = sys._getframe()
    while frame is not None and (module := frame.f_globals.get("__name__", "")) not in imports.own:
        is_probe = module.startswith(EXEMPT_MODULES + EXEMPT_MODULES_OF_KIT)
        if is_probe or frame.f_code.co_name in EXEMPT_FUNCTIONS:
            return True
        frame = frame.f_back
    return False


def _watched_getcwd() -> str:
    global _uses_working_directory
    _uses_working_directory = _uses_working_directory or not _is_exempt()
    return _getcwd()


def _intended(path: str) -> str | None:
    """Returns the path that plain Python would use, if it depends on the working directory."""
    # Top-level code may have called `os.chdir`, which only the real files obey.
    folder = _getcwd()
    if path.startswith("/") and not (_uses_working_directory and folder == "/"):
        return None
    return os.path.join(imports.PROJECT if folder == "/" else folder, path.lstrip("/"))


def _exists(path: str, is_real: bool) -> bool:
    try:
        (posix.stat if is_real else files._find)(path)
    except OSError as error:
        return error.errno == errno.EPERM and not _is_outside(path)
    return True


def _is_outside(path: str) -> bool:
    return not f"{os.path.normpath(path)}/".startswith(imports.PROJECT)


def _relative_error(path: str, action: str = "look up") -> RuntimeError:
    return RuntimeError(
        f'cannot {action} "{path}": a handler does not run in the project\'s folder, so this path '
        "misses the project's files; build the path from Path(__file__).parent"
    )


def _check_listing(target: Any, is_real: bool) -> None:
    path = os.fsdecode(target or ".")
    is_root = files._absolute(path) == "/" and (not is_real or _getcwd() == "/")
    if is_root and _intended(path) and not _is_exempt():
        raise _relative_error(path)


def _check_miss(target: Any, number: int | None, is_real: bool) -> None:
    path = os.fsdecode(target or "")
    if not path or files._is_temporary(path) or _is_exempt():
        return
    intended = _intended(path)
    # WASI reports EPERM for a path that leaves the folder in which it starts.
    if is_real and number == errno.EPERM and not _is_outside(os.path.join(_getcwd(), path)):
        raise RuntimeError(f'cannot look up "{path}": {LINK_PROBLEM}')
    if intended and files._absolute(path) != "/" and _exists(intended, is_real):
        if number == errno.ENOENT:
            raise _relative_error(path)
    elif is_real and _is_outside(path if path.startswith("/") else intended or path):
        if caller := _direct_caller():
            file = caller.f_code.co_filename.removeprefix(imports.PROJECT)
            warnings.add(
                f'warning: {file}:{caller.f_lineno}: "{path}" is outside the project, so the build '
                "treats it as absent; if it is needed, copy it into the project\n"
            )


def _check_module_folder(path: str) -> NoReturn:
    """Refuses an entry of a module search path that misses one of the project's folders."""
    is_real = files._is_building
    if files._absolute(path) != "/" and not files._is_temporary(path):
        intended = _intended(path)
        if intended and not _exists(path, is_real) and _exists(intended, is_real):
            raise _relative_error(path, "search for modules in")
    # This passes the entry on to the next of `sys.path_hooks`.
    raise ImportError(path)


def is_project_file(path: str, is_lookup: bool) -> bool:
    """Returns whether a file function that succeeded on `path` would fail in an instance."""
    path = os.path.abspath(path) + "/"
    # A search for an optional file starts by checking that the project's folder exists, and
    # `inspect` checks that a source file does.
    if is_lookup and (path == imports.PROJECT or path.endswith(".py/")):
        return False
    return path.startswith(imports.PROJECT) and not path.startswith(LIBRARY_FOLDERS)


def runs_loaded_code(frame: FrameType | None, last: FrameType | None) -> bool:
    """Returns whether a frame up to `last` runs code that no import statement loaded, such as
    code that was passed to `exec`, or a file of the project."""
    while frame is not None and frame is not last:
        file = frame.f_code.co_filename
        is_own = file.startswith(imports.PROJECT) and not file.startswith(LIBRARY_FOLDERS)
        is_imported = os.path.isabs(file) and file == frame.f_globals.get("__file__")
        if is_own or not (is_imported or file.startswith("<frozen ")):
            return True
        frame = frame.f_back
    return False


def warn_of_link(path: str) -> None:
    """Adds a build warning, because `os.scandir` and `os.walk` skip the link without a lookup."""
    warnings.add(f"warning: {path.removeprefix(imports.PROJECT)}: {LINK_PROBLEM}\n")


def install() -> None:
    """Starts checking the lookups that go through `files`, and the module search paths."""
    sys.path_hooks.insert(0, _check_module_folder)
    files.check_listing, files.check_miss = _check_listing, _check_miss
    vars(os)["getcwd"] = _watched_getcwd
