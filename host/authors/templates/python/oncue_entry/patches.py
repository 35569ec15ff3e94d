"""Warns of changes to libraries that follow the read of a variable. The build has no environment
variables, so it may make other changes than an instance, and libraries are not imported again.

The changes are deliberately not undone, because restoring part of a library's state corrupts it."""

import ast
import builtins
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Any

from . import imports

# Changes to these do not reach an instance.
HARMLESS = ("oncue.", "os.environ.", "os.environ[")

# A file and a line number.
Place = tuple[str, int]
# The project's lines that ran after it read a variable.
_lines: set[Place] = set()


def _own_frames(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        if frame.f_globals.get("__name__") in imports.own:
            yield frame
        frame = frame.f_back


def _trace(frame: FrameType, event: str, _: object) -> Any:
    if frame.f_globals.get("__name__") not in imports.own:
        return None
    _lines.add((frame.f_code.co_filename, frame.f_lineno))
    return _trace


def watch(frame: FrameType) -> None:
    """Records the lines that the project runs from now on, until `sys.settrace(None)`."""
    for running in _own_frames(frame):
        running.f_trace = _trace(running, "line", None)
    sys.settrace(_trace)


def _library_names(tree: ast.AST) -> Iterator[tuple[str, str]]:
    """Yields each name that a module imports from a library, and the full name of its value."""
    for node in ast.walk(tree):
        for alias in node.names if isinstance(node, (ast.Import, ast.ImportFrom)) else ():
            if isinstance(node, ast.ImportFrom):
                name, path = alias.asname or alias.name, f"{node.module}.{alias.name}"
            else:
                path = alias.name if alias.asname else alias.name.partition(".")[0]
                name = alias.asname or path
            is_own = any(it.partition(".")[0] == path.partition(".")[0] for it in imports.own)
            if not is_own and not getattr(node, "level", 0):
                yield name, path


def _changes(tree: ast.AST) -> Iterator[int]:
    """Yields lines that set or delete part of a library, or discard a library call's result."""
    libraries = dict(_library_names(tree))
    if starred := libraries.get("*"):
        # A name that the module does not bind itself comes from `import *`.
        nodes = list(ast.walk(tree))
        names = [it for it in nodes if isinstance(it, ast.Name)]
        bound: set[object] = {it.id for it in names if isinstance(it.ctx, ast.Store)}
        bound |= vars(builtins).keys()
        bound |= {getattr(it, field, None) for it in nodes for field in ("name", "asname", "arg")}
        libraries |= {it.id: starred[:-1] + it.id for it in names if it.id not in bound}
    for node in ast.walk(tree):
        match node:
            case ast.Call(ast.Name("setattr" | "delattr"), [target, *_]):
                pass
            case ast.Expr(ast.Call(function)):
                target = function
            case ast.Attribute() | ast.Subscript() if not isinstance(node.ctx, ast.Load):
                target = node
            case _:
                continue
        root = target
        while isinstance(root, (ast.Attribute, ast.Subscript, ast.Call)):
            root = root.func if isinstance(root, ast.Call) else root.value
        if isinstance(root, ast.Name) and root.id in libraries:
            path = libraries[root.id] + ast.unparse(target).removeprefix(root.id)
            logs = isinstance(node, ast.Expr) and path.startswith("logging.")
            if path == "logging.disable" or not (logs or path.startswith(HARMLESS)):
                yield root.lineno


def warnings() -> Iterator[str]:
    """Yields a warning for each change to a library that ran after a variable was read."""
    files = {file for file, _ in _lines}
    changes: set[Place] = set()
    for spec, code in imports.own.values():
        if (file := code.co_filename) in files:
            changes.update((file, it) for it in _changes(ast.parse(spec.loader.get_data(file))))
    changes &= _lines
    _lines.clear()
    for file, line in sorted(changes):
        yield (
            f"warning: {file.removeprefix(imports.PROJECT)}:{line}: the build ran this line "
            "without environment variables, and any change that it made to a library stays in "
            "every instance; if the line depends on a variable, move it into the handler function\n"
        )
