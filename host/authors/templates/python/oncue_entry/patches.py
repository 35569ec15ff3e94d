"""Undoes the project's changes to libraries. Once the build's import has read a value that varies,
it may take a branch that an instance does not take, and libraries are not imported again.

Only the decimal context and the attributes that the project's code names are restored. Restoring
part of a library's private state would corrupt it, so a conditional call causes a warning."""

import ast
import contextvars
import dis
import sys
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType, FunctionType, GetSetDescriptorType, MemberDescriptorType, ModuleType
from typing import Any

from . import imports

ABSENT = object()
DECIMAL_FIELDS = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp", "traps")
# The effects of these calls do not reach an instance.
HARMLESS_CALLS = ("logging.", "oncue.", "os.environ.")

_undo: list[Callable[[], object]] = []
# The file and line of each call that the project made after it read a value that varies.
_calls: set[tuple[str, int]] = set()


def _attributes(owner: object) -> Any:
    """Returns the `__dict__` of an object, or None. A lazy module or proxy stays unloaded."""
    for kind in type(owner).__mro__:
        slot = vars(kind).get("__dict__")
        if type(slot) in (GetSetDescriptorType, MemberDescriptorType):
            try:
                return slot.__get__(owner)
            except (AttributeError, TypeError):
                break
    return None


def _assigned_names(module: str) -> Iterator[str]:
    """Yields the names of the attributes that a module of the project may set on other objects."""
    top = imports.own[module][1]
    for code in (top, *imports.functions(top)):
        steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
        for before, step in zip(steps, steps[1:], strict=False):
            if step.opname in ("STORE_ATTR", "DELETE_ATTR"):
                # One instruction can load two local variables.
                owner = before.argval[-1] if type(before.argval) is tuple else before.argval
                if owner != "self":
                    yield step.argval


def _restore(owner: object, name: str, old: object, new: object) -> None:
    attributes = _attributes(owner)
    # A package that was imported later may have replaced the project's value.
    if attributes.get(name, ABSENT) is not new:
        return
    if not issubclass(type(owner), type):
        attributes[name] = old
        if old is ABSENT:
            del attributes[name]
    elif old is ABSENT:
        type.__delattr__(owner, name)
    else:
        type.__setattr__(owner, name, old)


def _decimal_context() -> Any:
    """Returns the decimal context, if there is one to restore. It does not create the context."""
    decimal = sys.modules.get("decimal")
    # `DefaultContext` applies only until a context exists, and a context cannot be removed.
    if not hasattr(decimal, "getcontext") or imports.mentions("DefaultContext"):
        return None
    return contextvars.copy_context().run(decimal.getcontext)


def _restore_decimal(context: Any, saved: Any) -> None:
    for field in DECIMAL_FIELDS:
        setattr(context, field, getattr(saved, field))
    context.clear_flags()
    sys.modules["decimal"].setcontext(context)


class Recorder:
    """Compares libraries before and after the project's code runs. It pauses while a library is
    imported, because an instance does not repeat the changes that such an import makes."""

    def __init__(self) -> None:
        self._modules: set[str] = set()
        self._names: set[str] = set()
        # Library modules, and the classes and other objects that are their globals, by id.
        self._owners: dict[int, tuple[object, Any]] = {}
        self._saved: dict[int, dict[str, object]] = {}
        self._decimal: tuple[Any, Any] | None = None
        self._library_import: FrameType | None = None
        self._save()

    def observe(self, frame: FrameType, event: str) -> None:
        """Handles an event of the profiler."""
        if self._library_import is not None:
            if event == "return" and frame is self._library_import:
                self._library_import = None
                self._save()
        elif event == "call" and frame.f_code.co_name == "_load_unlocked":
            self.compare()
            if frame.f_locals["spec"].name in imports.own:
                self._save()
            else:
                self._library_import = frame
        elif event in ("call", "c_call"):
            caller = frame.f_back if event == "call" else frame
            if caller and caller.f_globals.get("__name__") in imports.own:
                _calls.add((caller.f_code.co_filename, caller.f_lineno))

    def _add_module(self, name: str) -> None:
        if name in imports.own:
            self._names.update(_assigned_names(name))
            if any(map(imports.mentions, ("setattr", "delattr", "patch"))):
                self._names.update(it.rpartition(".")[2] for it in imports.own_strings())
        elif not name.startswith(__package__):
            module = sys.modules[name]
            for owner in (module, *(_attributes(module) or {}).values()):
                is_global = owner is not module
                if is_global and type(owner) in (FunctionType, ModuleType):
                    continue
                if id(owner) not in self._owners and (found := _attributes(owner)) is not None:
                    self._owners[id(owner)] = owner, found

    def _save(self) -> None:
        for name in (sys.modules.keys() | imports.own.keys()) - self._modules:
            self._modules.add(name)
            self._add_module(name)
        self._saved = {
            key: {name: attributes[name] for name in names}
            for key, (_, attributes) in self._owners.items()
            if (names := self._names.intersection(attributes))
        }
        context = _decimal_context()
        self._decimal = context and (context, context.copy())

    def compare(self) -> None:
        """Records how to undo the changes since the project's code last resumed."""
        for key, (owner, attributes) in self._owners.items():
            saved = self._saved.get(key, {})
            for name in self._names.intersection(attributes).union(saved):
                old, new = saved.get(name, ABSENT), attributes.get(name, ABSENT)
                # Importing a submodule adds it to its package.
                if old is not new and not (old is ABSENT and issubclass(type(new), ModuleType)):
                    _undo.append(partial(_restore, owner, name, old, new))
        if self._decimal and (now := _decimal_context()):
            context, copy = self._decimal
            if any(getattr(now, it) != getattr(copy, it) for it in DECIMAL_FIELDS):
                _undo.append(partial(_restore_decimal, context, copy))


def undo() -> None:
    """Reverts the recorded changes, the latest first."""
    _calls.clear()
    while _undo:
        _undo.pop()()


def _library_names(tree: ast.AST) -> Iterator[tuple[str, str]]:
    """Yields each name that a module imports from a library, and the full name of its value."""
    for node in ast.walk(tree):
        for alias in node.names if isinstance(node, (ast.Import, ast.ImportFrom)) else ():
            if isinstance(node, ast.Import):
                path = alias.name if alias.asname else alias.name.partition(".")[0]
                name = alias.asname or path
            else:
                name, path = alias.asname or alias.name, f"{node.module}.{alias.name}"
            is_own = any(it.partition(".")[0] == path.partition(".")[0] for it in imports.own)
            if not is_own and not getattr(node, "level", 0):
                yield name, path


def _conditional_calls(tree: ast.AST) -> Iterator[int]:
    """Yields the lines of branches that call a library and discard the result."""
    libraries = dict(_library_names(tree))
    branches = [it for it in ast.walk(tree) if isinstance(it, (ast.If, ast.Match))]
    for node in {node for branch in branches for node in ast.walk(branch)}:
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):
            name, dot, rest = ast.unparse(node.value.func).partition(".")
            if name in libraries and not (libraries[name] + dot + rest).startswith(HARMLESS_CALLS):
                yield node.lineno


def warnings() -> Iterator[str]:
    """Yields a warning for each change to a library that may be conditional and is not undone."""
    files = {file for file, _ in _calls}
    for _, (spec, code) in sorted(imports.own.items()):
        if (file := code.co_filename) not in files:
            continue
        tree = ast.parse(spec.loader.get_data(file))
        lines = {line for line in _conditional_calls(tree) if (file, line) in _calls}
        for node in ast.walk(tree):
            if "DefaultContext" in (getattr(node, "attr", None), getattr(node, "id", None)):
                lines.add(node.lineno)
        for line in sorted(lines):
            yield (
                f"warning: {file.removeprefix(imports.PROJECT)}:{line}: the build has no "
                "environment variables, and a change that this line makes to a library then may "
                "stay in instances that skip the line; if it depends on a variable, move it into "
                "handle\n"
            )
