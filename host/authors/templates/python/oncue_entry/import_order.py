"""Finds the library modules whose import may depend on what the project did before it. Importing
one of them ahead of the project could change its behaviour, so `preload` leaves it to the instance.

A package is *affected* once the project may have changed it. A module is *deferred* if its import
uses an affected package, the project's code, or a variable that the project names or sets, or if an
instance might not import it. A needless deferral only costs time, so the rules err on that side."""

import ast
import dis
import sys
from collections.abc import Iterator
from importlib.machinery import ModuleSpec
from itertools import takewhile
from types import FrameType, ModuleType
from typing import Any

from . import imports

LOAD = vars(sys.modules["_frozen_importlib"])["_load_unlocked"].__code__
# These packages are harmless to import, and calling them does not change how a later import
# behaves, except through `SETTERS`. Any use of another package affects it.
STABLE = {*sys.stdlib_module_names, "oncue", "oncue_entry", "wit_world"}
STABLE |= {"componentize_py_async_support", "componentize_py_runtime", "componentize_py_types"}
STABLE |= {"annotated_types", "pydantic", "pydantic_core", "typing_extensions", "typing_inspection"}
STABLE |= {"boto3", "botocore", "jmespath", "s3transfer", "dateutil", "pytz", "six"}
STABLE |= {"anyio", "certifi", "charset_normalizer", "h11", "httpcore", "httpx", "idna"}
STABLE |= {"jwt", "marshmallow", "openpyxl", "redis", "requests", "sqlalchemy", "urllib3"}
SETTERS = tuple(
    """decimal.getcontext decimal.set logging.config. logging.set socket.set sys.meta_path.
    sys.modules.pop sys.modules.set sys.modules.update unittest.mock.patch""".split()
)
# A change to one of these can affect a module that does not import it.
GLOBAL = ("builtins.", "sys.meta_path", "sys.modules", "unittest.mock.patch")
EVERY_PACKAGE = "*"
# Variables are tracked by name, and a module that the search path no longer finds fails to preload.
# Imports do not use the hooks.
IGNORED = ("os.environ", "sys.path", "sys.excepthook", "sys.unraisablehook")


def _package(module: object) -> str:
    return module.partition(".")[0] if isinstance(module, str) else ""


def _imported_names(tree: ast.AST) -> Iterator[tuple[str, str]]:
    """Yields each name that an absolute import binds, and the full name of its value."""
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and not node.level:
            yield from ((it.asname or it.name, f"{node.module}.{it.name}") for it in node.names)
        elif isinstance(node, ast.Import):
            for it in node.names:
                yield it.asname or _package(it.name), it.name if it.asname else _package(it.name)


def _changed(node: ast.AST) -> ast.expr | None:
    """Returns the expression whose value the node assigns to or deletes from."""
    match node:
        case ast.Call(ast.Name("setattr" | "delattr"), [target, *_]):
            return ast.Attribute(target, "")
        case ast.Attribute() | ast.Subscript() if not isinstance(node.ctx, ast.Load):
            return node
    return None


def _full_name(node: ast.AST, names: dict[str, str]) -> str:
    """Returns the dotted name of an expression that starts with an imported name, or else ""."""
    match node:
        case ast.Name(name):
            return names.get(name, "")
        case ast.Attribute(value, attribute):
            return (owner := _full_name(value, names)) and f"{owner}.{attribute}"
        case ast.Subscript(value) | ast.Call(value):
            return _full_name(value, names)
    return ""


def _effects(tree: ast.AST) -> Iterator[tuple[int, str]]:
    """Yields the line and package of each possible change. The source is used because an instance
    may take a branch that the build does not."""
    bound = list(_imported_names(tree))
    names = dict(bound)
    for name, path in bound:
        if _package(path) not in STABLE:
            # Another module may use the name once this module has finished.
            yield 0 if name == "*" else sys.maxsize, _package(path)
    for node in ast.walk(tree):
        if not isinstance(node, ast.expr):
            continue
        target = _changed(node)
        path = _full_name(target or node, names)
        if not path or path.startswith(IGNORED):
            continue
        if target or path.startswith(SETTERS) or _package(path) not in STABLE:
            yield node.lineno, EVERY_PACKAGE if path.startswith(GLOBAL) else _package(path)


def _is_import(node: ast.stmt) -> bool:
    return isinstance(node, (ast.Import, ast.ImportFrom))


class _Source:
    """The facts about one of the project's modules that hold in every environment."""

    def __init__(self, module: str) -> None:
        spec: Any = imports.own[module][0]
        tree = ast.parse(spec.loader.get_data(spec.origin))
        self.effects = set(_effects(tree))
        statements = list(filter(_is_import, tree.body))
        for node in tree.body:
            if isinstance(node, ast.Try):
                statements += takewhile(_is_import, node.body)
        # The lines of the import statements that run whenever the module does.
        self.certain_imports = {it.lineno for it in statements}


def _own_frames(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        if frame.f_globals.get("__name__") in imports.own:
            yield frame
        frame = frame.f_back


def _is_project_call(frame: FrameType) -> bool:
    """Returns whether the project called this function, other than by an import statement."""
    for caller in _own_frames(frame):
        return not dis.opname[caller.f_code.co_code[caller.f_lasti]].startswith("IMPORT_")
    return False


def _standard_library() -> Iterator[tuple[str, dict[str, Any]]]:
    for name, module in list(sys.modules.items()):
        if type(module) is ModuleType and _package(name) in sys.stdlib_module_names:
            yield name, vars(module)


def _is_library(spec: ModuleSpec) -> bool:
    # A folder of the project without `__init__.py` has no code, so it is not in `imports.own`.
    folders = [f"{it}/" for it in spec.submodule_search_locations or ()]
    is_own = any(it.startswith(imports.PROJECT) for it in folders) and not spec.has_location
    return not is_own and spec.name not in imports.own


class ImportOrder:
    """Follows the build's import of the project through the profiler's events."""

    def __init__(self) -> None:
        # The library modules, in the order in which their imports began.
        self.modules: dict[str, ModuleSpec] = {}
        self.deferred: set[str] = set()
        self._affected: set[str] = set()
        self._assigned: set[str] = set()
        # Deferring one of these modules would also defer the stable package that imports it.
        self._needed_by_stable: set[str] = set()
        # The imports in progress: a library module and its position in `modules`, or `None`.
        self._stack: list[tuple[str, int] | None] = []
        self._sources: dict[str, _Source] = {}
        # The standard library's globals before the project called a package that might patch them.
        self._unpatched: dict[str, dict[str, Any]] = {}

    def _is_in_library(self) -> bool:
        return bool(self._stack and self._stack[-1])

    def _defer(self) -> None:
        self.deferred.update(it[0] for it in self._stack if it)

    def note_call(self, frame: FrameType) -> None:
        """Handles the start of a Python function or of a module's code."""
        code, module = frame.f_code, frame.f_globals.get("__name__")
        if code is LOAD:
            self._begin(frame.f_locals["spec"], frame)
        elif module in imports.own:
            self._defer()
        elif not self._is_in_library():
            self._note_use(_package(module), frame)
        elif code.co_name == "<module>":
            if not self._affected.isdisjoint(map(_package, code.co_names)):
                self._defer()
        elif code.co_name == "basicConfig" and imports.mentions("basicConfig"):
            # Only the first call has an effect.
            self._defer()
        elif (package := _package(module)) in self._affected and package not in STABLE:
            self._defer()

    def _note_use(self, package: str, frame: FrameType) -> None:
        if package in STABLE or (package in self._affected and self._unpatched):
            return
        if package in sys.modules and _is_project_call(frame):
            self._affected.add(package)
            if not self._unpatched:
                self._unpatched = {name: dict(values) for name, values in _standard_library()}

    def note_return(self) -> None:
        """Handles the end of `LOAD`, whether or not the import succeeded."""
        if not (entry := self._stack.pop()):
            return
        name, position = entry
        nested = {it for it in list(self.modules)[position:] if _package(it) not in STABLE}
        if name in self.deferred:
            # The module may have prepared for the imports that it made.
            nested -= self._needed_by_stable
            self.deferred.update(nested)
            self._affected.update(map(_package, (name, *nested)))
        elif _package(name) in STABLE:
            self._needed_by_stable.update(nested)

    def note_variable(self, name: object) -> None:
        """Handles a read of one environment variable, or of all if `name` is `None`."""
        if not self._is_in_library():
            return
        if self._assigned if name is None else name in self._assigned | imports.own_strings():
            self._defer()

    def note_assignment(self, name: str) -> None:
        """Handles the project's assignment to an environment variable."""
        self._assigned.add(name)

    def _begin(self, spec: ModuleSpec, frame: FrameType) -> None:
        if not _is_library(spec):
            self._defer()
            self._stack.append(None)
            return
        package, is_skippable = _package(spec.name), False
        if not self._is_in_library():
            is_skippable = package not in STABLE and not self._is_certain(frame)
            self._add_patches()
            self._add_effects(frame)
        self._stack.append((spec.name, len(self.modules)))
        self.modules.setdefault(spec.name, spec)
        if is_skippable or {EVERY_PACKAGE, package} & self._affected:
            self._defer()

    def _source(self, module: str) -> _Source:
        if module not in self._sources:
            self._sources[module] = _Source(module)
        return self._sources[module]

    def _is_certain(self, frame: FrameType) -> bool:
        """Returns whether every instance makes the current import."""
        callers = list(_own_frames(frame))
        return bool(callers) and all(
            it.f_lineno in self._source(it.f_globals["__name__"]).certain_imports for it in callers
        )

    def _add_patches(self) -> None:
        for name, values in _standard_library() if self._unpatched else ():
            before = self._unpatched.get(name, {})
            if any(values.get(key) is not it and callable(it) for key, it in before.items()):
                self._affected.add(_package(name))
        self._unpatched = {}

    def _add_effects(self, frame: FrameType) -> None:
        """Adds the packages that the project's source may change before the current line."""
        running = [it for it in _own_frames(frame) if it.f_code.co_name == "<module>"]
        lines = {it.f_globals["__name__"]: it.f_lineno for it in running}
        for name in imports.own.keys() & sys.modules.keys():
            for line, package in self._source(name).effects:
                is_loaded = package == EVERY_PACKAGE or package in sys.modules
                is_own = package in imports.own
                if is_loaded and not is_own and line <= lines.get(name, sys.maxsize):
                    self._affected.add(package)
