"""Finds the library modules whose import may depend on what the project did before it. Importing
one of them ahead of the project could change its behaviour, so `preload` leaves it to the instance.

Both rules are closed. The import of an untested package may change or read anything, so only inert
statements may precede it. Tested libraries and the standard library may also follow code that uses
the names in `HARMLESS`. Any other mention of a tested library *affects* that library, and a mention
of any other package affects every package.
Mentions are found in the source, because an instance may take a branch that the build does not.
Variables need no tracking, because code must mention a package to obtain one of its objects.
Any code of the project may precede an import in a function, except the code that follows it."""

import ast
import builtins
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from importlib.machinery import ModuleSpec
from itertools import takewhile
from types import FrameType
from typing import Any

from . import imports

LOAD = vars(sys.modules["_frozen_importlib"])["_load_unlocked"].__code__
# Using one of these libraries does not change how a package that is unrelated to it is imported.
TESTED = {"annotated_types", "pydantic", "pydantic_core", "pydantic_settings", "typing_inspection"}
TESTED |= {"boto3", "botocore", "jmespath", "s3transfer", "dateutil", "pytz", "six"}
TESTED |= {"anyio", "certifi", "charset_normalizer", "h11", "httpcore", "httpx", "idna"}
TESTED |= {"et_xmlfile", "sniffio"}
TESTED |= {"jwt", "marshmallow", "openpyxl", "redis", "requests", "sqlalchemy", "urllib3"}
# These packages are harmless to import.
STABLE = {*TESTED, *sys.stdlib_module_names, "oncue", "oncue_entry", "wit_world"}
STABLE |= {"componentize_py_async_support", "componentize_py_runtime", "componentize_py_types"}
STABLE |= {"typing_extensions"}
# The prefixes of the module names under which the standard library runs generated code.
GENERATED = ("_sysconfigdata", "namedtuple_")
# These names and their attributes are harmless to read and call. `ImportOrder` follows environment
# variables and the configuration of loggers separately.
HARMLESS = set(
    """abc base64 collections contextlib.contextmanager contextlib.suppress dataclasses datetime
    decimal.Decimal enum fractions functools hashlib itertools json.dumps json.loads math
    os.environ os.getenv os.getpid os.path os.urandom pathlib re.compile secrets string time.time
    time.gmtime time.monotonic time.perf_counter time.strftime time.time_ns typing urllib.parse
    typing_extensions uuid zoneinfo.ZoneInfo sys.platform sys.stderr sys.stdout sys.version_info
    logging.basicConfig logging.getLogger logging.Formatter logging.StreamHandler logging.debug
    logging.info logging.warning logging.error operator.itemgetter
    asyncio.gather asyncio.sleep csv.DictReader csv.DictWriter csv.reader csv.writer hmac.new
    hmac.compare_digest io.BytesIO io.StringIO json.JSONDecodeError re.findall re.fullmatch re.match
    re.search re.split re.sub time.sleep componentize_py_types oncue wit_world""".split()
)
# Constants such as `logging.INFO` are harmless in these modules.
WITH_CONSTANTS = {"decimal", "logging", "re"}
# These built-in functions can reach a package without naming it.
REFLECTION = {"__builtins__", "__import__", "delattr", "eval", "exec", "setattr"}
REFLECTION |= {"getattr", "globals", "locals", "vars"}
# These attributes of harmless objects change files or shared state. Variables are not tracked, so
# the names count on any object.
STATEFUL = set(
    """chmod copy_into hardlink_to lchmod mkdir move move_into open rename rmdir symlink_to touch
    unlink write_bytes write_text clear_cache close detach get_type_hints manager reconfigure
    register""".split()
)
# Other special attributes, such as `__globals__`, can reach a package without naming it.
PLAIN_SPECIAL = {"__doc__", "__file__", "__init__", "__name__", "__qualname__", "__version__"}
# A harmless module also exposes the modules that it imports, as in `os.path.sys`.
OTHER_MODULES = sys.stdlib_module_names - {"abc", "copy", "datetime", "time"}
EVERY_PACKAGE = "*"
UNTESTED_PACKAGES = "?"
# The effects of setting a variable of the environment whose name is, or is not, a literal.
NAMED_VARIABLE = "$name"
ANY_VARIABLE = "$*"
ENVIRONMENT_READS = {f"os.environ.{it}" for it in ("copy", "get", "items", "keys", "values")}

Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef


def _package(module: object) -> str:
    return module.partition(".")[0] if isinstance(module, str) else ""


def _is_import(node: ast.AST) -> bool:
    return isinstance(node, (ast.Import, ast.ImportFrom))


def _is_harmless(path: str) -> bool:
    module, _, name = path.rpartition(".")
    is_constant = module in WITH_CONSTANTS and name.isupper()
    for owner in HARMLESS.intersection(imports.lineage(path)):
        rest = path.removeprefix(owner).split(".")
        return not any(it.startswith("_") or it in OTHER_MODULES for it in rest)
    return is_constant


def _is_stateful(attribute: str) -> bool:
    return attribute in STATEFUL or (attribute.startswith("__") and attribute not in PLAIN_SPECIAL)


def _scope(path: str) -> str:
    """Returns the package that a use of a library's object may change."""
    return _package(path) if _package(path) in TESTED else EVERY_PACKAGE


def _dotted(node: ast.AST) -> list[str]:
    """Returns the parts of an expression such as `a.b.c`, or nothing for another expression."""
    if isinstance(node, ast.Attribute):
        return (owner := _dotted(node.value)) and [*owner, node.attr]
    return [node.id] if isinstance(node, ast.Name) else []


def _children(node: ast.AST) -> Iterator[ast.AST]:
    """Yields the children of a node, except for annotations that only name types."""
    annotation = getattr(node, "annotation", None) or getattr(node, "returns", None)
    for child in imports.live_children(node):
        if child is not annotation or _has_call(child):
            yield child


def _is_literal(node: ast.expr | None) -> bool:
    parts = (ast.Constant, ast.Tuple, ast.List, ast.Set, ast.Dict, ast.UnaryOp, ast.BinOp)
    return node is None or all(
        isinstance(it, parts) for it in ast.walk(node) if isinstance(it, ast.expr)
    )


def _has_call(node: ast.AST | None) -> bool:
    return node is not None and any(isinstance(it, ast.Call) for it in ast.walk(node))


def _is_inert(node: ast.AST) -> bool:
    """Returns whether a statement only imports, defines without calls, or assigns a literal."""
    match node:
        case ast.Import() | ast.ImportFrom() | ast.Pass() | ast.Expr(ast.Constant()):
            return True
        case ast.Assign(targets, value):
            return all(isinstance(it, ast.Name) for it in targets) and _is_literal(value)
        case ast.AnnAssign(ast.Name(), annotation, value):
            return not _has_call(annotation) and _is_literal(value)
        case ast.FunctionDef(decorator_list=[]) | ast.AsyncFunctionDef(decorator_list=[]):
            defaults = (*node.args.defaults, *node.args.kw_defaults)
            has_call = _has_call(node.args) or _has_call(node.returns)
            return not has_call and all(map(_is_literal, defaults))
        case ast.ClassDef(keywords=[], decorator_list=[]):
            # Any other base class may run code through its metaclass or `__init_subclass__`.
            is_plain = all(isinstance(it, ast.Name) and it.id in dir(builtins) for it in node.bases)
            return is_plain and all(map(_is_inert, node.body))
        case ast.Try(body, handlers, orelse, finalbody):
            return all(map(_is_inert, (*body, *handlers, *orelse, *finalbody)))
        case ast.ExceptHandler(kind, _, body):
            return not _has_call(kind) and all(map(_is_inert, body))
        case ast.If() if imports.live_children(node) is node.orelse:
            return all(map(_is_inert, node.orelse))
    return False


class Source:
    """The facts about one of the project's modules that hold in every environment."""

    def __init__(self, module: str) -> None:
        spec: Any = imports.own[module][0]
        self.package: str = spec.parent
        self.tree = imports.parse(spec)
        # The full names that each imported name may have, and the definitions of each other name.
        self.imported: dict[str, set[str]] = defaultdict(set)
        self.defined: dict[str, list[Definition]] = defaultdict(list)
        for node in ast.walk(self.tree):
            if isinstance(node, Definition):
                self.defined[node.name].append(node)
            elif isinstance(node, ast.Import):
                for it in node.names:
                    path = it.name if it.asname else _package(it.name)
                    self.imported[it.asname or path].add(path)
            elif isinstance(node, ast.ImportFrom):
                paths = imports.imported_names(node, self.package)
                for it, path in zip(node.names, paths, strict=True):
                    self.imported[it.asname or it.name].add(path)
        statements = list(filter(_is_import, self.tree.body))
        for node in self.tree.body:
            if isinstance(node, ast.Try):
                statements += takewhile(_is_import, node.body)
        # The import statements that run whenever the module does.
        self.certain_imports: set[ast.AST] = set(statements)


class Effects:
    """Finds the packages that the project's top-level code may change."""

    def __init__(self) -> None:
        self._sources: dict[str, Source] = {}
        # The statements and definitions whose effects have been reported.
        self._seen: set[ast.AST] = set()

    def source(self, module: str) -> Source:
        if module not in self._sources:
            self._sources[module] = Source(module)
        return self._sources[module]

    def up_to(self, module: str, line: int) -> Iterator[str]:
        """Yields the new effects of the module's statements that begin at or before a line."""
        source = self.source(module)
        for node in source.tree.body:
            start = min(it.lineno for it in (node, *getattr(node, "decorator_list", ())))
            if start <= line and node not in self._seen:
                self._seen.add(node)
                if not _is_inert(node):
                    yield UNTESTED_PACKAGES
                yield from self._of(source, node, is_called=False)

    def _resolve(
        self, source: Source, parts: list[str], visited: tuple[Source, ...] = ()
    ) -> Iterator[str | tuple[Source, Definition]]:
        """Yields each library object and each definition that a dotted name may refer to."""
        name, *rest = parts
        yield from ((source, it) for it in source.defined.get(name, ()))
        paths = set(source.imported.get(name, ()))
        for module in (it.removesuffix(".*") for it in source.imported.get("*", ())):
            found = sys.modules.get(module)
            variables = imports.variables_of(found)
            is_known = module not in imports.own and not imports.is_lazy(found)
            if _package(module) in STABLE and imports.has_run(module) and "__all__" in variables:
                is_known = module not in imports.own
            if not is_known or name in variables or name in variables.get("__all__", ()):
                paths.add(f"{module}.{name}")
        for path in (".".join([it, *rest]) for it in paths):
            owners = [it for it in imports.lineage(path) if it in imports.own]
            if not owners or owners[-1] == path:
                yield path
            elif (owner := self.source(owners[-1])) not in visited:
                inner = path.removeprefix(f"{owners[-1]}.").split(".")
                yield from self._resolve(owner, inner, (*visited, source))

    def _of_name(self, source: Source, parts: list[str]) -> Iterator[str]:
        if parts[0] in REFLECTION or parts[0] == "open" or any(map(_is_stateful, parts[1:])):
            yield EVERY_PACKAGE
        for target in self._resolve(source, parts):
            if isinstance(target, str):
                yield from () if _is_harmless(target) else [_scope(target)]
                if "os.environ" in imports.lineage(target) and target not in ENVIRONMENT_READS:
                    yield ANY_VARIABLE
            else:
                yield from self._of_body(*target)

    def _of_body(self, source: Source, definition: Definition) -> Iterator[str]:
        """Yields the effects of calling a function, or any method of a class."""
        for node in (*definition.body, *getattr(definition, "bases", ())):
            if node not in self._seen:
                self._seen.add(node)
                yield from self._of(source, node, is_called=True)

    def _targets(self, source: Source, node: ast.AST) -> list[object]:
        parts = _dotted(node.func if isinstance(node, ast.Call) else node)
        return list(self._resolve(source, parts)) if parts else []

    def _is_environment(self, source: Source, node: ast.AST) -> bool:
        return self._targets(source, node) == ["os.environ"]

    def _is_known(self, path: str) -> bool:
        """Returns whether importing this name has no effects besides those that are reported."""
        return _package(path) in STABLE

    def _parts(self, node: ast.AST) -> list[ast.AST]:
        return list(_children(node))

    def _of(self, source: Source, node: ast.AST, is_called: bool) -> Iterator[str]:
        """Yields the effects of a node, and if `is_called`, of the functions that it defines."""
        children = self._parts(node)
        match node:
            case ast.Import() | ast.ImportFrom() if node not in source.certain_imports:
                if not all(map(self._is_known, imports.imported_names(node, source.package))):
                    yield EVERY_PACKAGE
            case ast.Subscript(owner, key, ast.Load()) | ast.Compare(
                key, [ast.In() | ast.NotIn()], [owner]
            ) if self._is_environment(source, owner):
                children = [key]
            case ast.Subscript(owner, ast.Constant()) | ast.Call(
                ast.Attribute(owner, "setdefault" | "pop"), [ast.Constant(), *_]
            ) if self._is_environment(source, owner):
                yield NAMED_VARIABLE
                children = children[1:]
            case ast.Attribute(ast.Name("self" | "cls")):
                pass
            case ast.Attribute(owner) if not isinstance(node.ctx, ast.Load):
                for target in self._targets(source, owner) or [None]:
                    yield _scope(target) if isinstance(target, str) else EVERY_PACKAGE
            case ast.Name(ctx=ast.Load()) | ast.Attribute() if parts := _dotted(node):
                yield from self._of_name(source, parts)
                return
            case ast.Attribute(_, name) if _is_stateful(name):
                yield EVERY_PACKAGE
            case ast.Call(ast.Attribute(_, "copy" | "replace"), arguments, keywords):
                # The methods of `Path` take one target, unlike those of strings, dicts and dates.
                if len(arguments) == 1 or any(it.arg == "target" for it in keywords):
                    yield EVERY_PACKAGE
            case ast.Call(ast.Name("getattr"), [ast.Name("logging"), ast.Name() | ast.Call(), *_]):
                # This is the usual way to look up a log level by its name.
                children = list(node.args[1:])
            case ast.FunctionDef() | ast.AsyncFunctionDef() if not is_called:
                # A decorator may call the function.
                users = [it for use in node.decorator_list for it in self._targets(source, use)]
                if all(isinstance(it, str) and _is_harmless(it) for it in users):
                    children = [it for it in children if it not in node.body]
        for child in children:
            yield from self._of(source, child, is_called)


def _running_lines(frame: FrameType) -> dict[str, int]:
    """Returns the current line of each of the project's modules that is being imported."""
    running = [it for it in _own_frames(frame) if it.f_code.co_name == "<module>"]
    return {it.f_globals["__name__"]: it.f_lineno for it in running}


def _own_frames(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        if frame.f_globals.get("__name__") in imports.own:
            yield frame
        frame = frame.f_back


def _top_level_imports(node: ast.AST) -> Iterator[ast.Import | ast.ImportFrom]:
    if isinstance(node, (ast.Import, ast.ImportFrom)):
        yield node
    elif not isinstance(node, (ast.expr, ast.FunctionDef, ast.AsyncFunctionDef)):
        for child in imports.live_children(node):
            yield from _top_level_imports(child)


def _depends_on_log_settings(frame: FrameType) -> bool:
    """Returns whether a library's call into `logging` may depend on the project's configuration."""
    match frame.f_code.co_name:
        case "basicConfig":
            # Only the first call has an effect.
            return imports.mentions("logging")
        case "setLevel":
            return getattr(frame.f_locals["self"], "name", None) in imports.own_strings()
        case "getEffectiveLevel" | "isEnabledFor":
            return imports.mentions("basicConfig") or imports.mentions("setLevel")
    return False


def is_untested(frame: FrameType, is_in_library: bool) -> bool:
    """Returns whether a frame runs code of the project or of an untested package."""
    module = frame.f_globals.get("__name__")
    if module in imports.own:
        return True
    # Outside an import, this is the code of a lazy module, or code that was passed to `exec`.
    if frame.f_code.co_name == "<module>" and not is_in_library:
        return True
    if _package(module) in STABLE or _package(module).startswith(GENERATED):
        return False
    # Libraries generate functions that belong to no module.
    return not is_in_library or module in sys.modules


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
        # The modules that were imported before the project could have changed any package.
        self.early: set[str] = set()
        self.affected: set[str] = set()
        # The modules that a function imports and that are left to the instance.
        self.left: set[str] = set()
        # Whether this pass has run code too early, so that it must not become the snapshot.
        self.is_tainted = False
        # While the imports in functions run, this returns the effects that may precede a module's.
        self.effects_before: Callable[[str], set[str]] | None = None
        # The modules that must be in the snapshot, even if they would be deferred.
        self.required: set[str] = set()
        self._effects = Effects()
        self._bindings: list[imports.Binding] = []
        self._is_early = True
        self._assigned: set[str] = set()
        # Deferring one of these modules would also defer the stable package that imports it.
        self._needed_by_stable: set[str] = set()
        # The imports in progress: a library module and its position in `modules`, or `None`.
        self._stack: list[tuple[str, int] | None] = []

    def _is_in_library(self) -> bool:
        return bool(self._stack and self._stack[-1])

    def _defer(self) -> None:
        self.deferred.update(it[0] for it in self._stack if it)

    def note_call(self, frame: FrameType) -> None:
        """Handles the start of a Python function or of a module's code."""
        code, module = frame.f_code, frame.f_globals.get("__name__")
        if self.effects_before and is_untested(frame, self._is_in_library()):
            self.is_tainted = True
            self._defer()
        if code is LOAD:
            self._begin(frame.f_locals["spec"], frame)
        elif module in imports.own:
            self._defer()
        elif not self._is_in_library():
            return
        elif code.co_name == "<module>":
            if not self.affected.isdisjoint(map(_package, code.co_names)):
                self._defer()
        elif module == "logging":
            if _depends_on_log_settings(frame):
                self._defer()
        elif (package := _package(module)) in self.affected and package in TESTED:
            self._defer()

    def note_return(self) -> None:
        """Handles the end of `LOAD`, whether or not the import succeeded."""
        if not (entry := self._stack.pop()):
            return
        name, position = entry
        nested = {it for it in list(self.modules)[position:] if _package(it) not in STABLE}
        if not self._is_in_library():
            # The project would get the new value of a name that it has already imported.
            if not all(it.is_unchanged() for it in self._bindings):
                self.deferred.add(name)
                self.early -= nested
            self._bindings = []
            if self.effects_before and name in self.deferred:
                self.left.add(name)
        if name in self.deferred:
            # The module may have prepared for the imports that it made.
            nested -= self._needed_by_stable
            self.deferred.update(nested)
            # A later import may depend on what the import of an unknown package does.
            self.affected.add(_package(name) if _package(name) in STABLE else EVERY_PACKAGE)
        elif _package(name) in STABLE:
            self._needed_by_stable.update(nested)

    def note_variable(self, name: object) -> None:
        """Handles a read of one environment variable, or of all if `name` is `None`."""
        if not self._stack or not (reader := self._stack[-1]):
            return
        # Deferring a stable package for every variable that it supports would cost too much.
        is_any_set = bool(self._assigned) or NAMED_VARIABLE in self.affected
        is_set = is_any_set if name is None else name in self._assigned
        is_set |= ANY_VARIABLE in self.affected
        if is_set or name in imports.own_strings() or _package(reader[0]) not in STABLE:
            self._defer()

    def note_clock(self) -> None:
        """Handles a read of the clock."""
        if self._stack and (reader := self._stack[-1]) and _package(reader[0]) not in STABLE:
            self._defer()

    def note_assignment(self, name: str) -> None:
        """Handles the project's assignment to an environment variable."""
        self._assigned.add(name)

    def _begin(self, spec: ModuleSpec, frame: FrameType) -> None:
        if not _is_library(spec):
            self._defer()
            self._stack.append(None)
            if self.effects_before:
                self.left.add(spec.name)
            return
        package, is_late = _package(spec.name), False
        if not self._is_in_library() and self.effects_before:
            self.affected, self._is_early = self.effects_before(spec.name), False
            is_late = package not in STABLE
        elif not self._is_in_library():
            self._add_effects(frame)
            # An instance may never make an import that is not in top-level code.
            is_top_level = {it.f_code.co_name for it in _own_frames(frame)} == {"<module>"}
            is_first = is_top_level and UNTESTED_PACKAGES not in self.affected
            is_late = package not in STABLE and not is_first
            if package not in STABLE and is_first:
                self._bindings = list(self._imported_names(frame))
        self._stack.append((spec.name, len(self.modules)))
        self.modules.setdefault(spec.name, spec)
        if self._is_early and (package in STABLE or UNTESTED_PACKAGES not in self.affected):
            self.early.add(spec.name)
        if is_late or {EVERY_PACKAGE, package} & self.affected:
            self._defer()

    def _imported_names(self, frame: FrameType) -> Iterator[imports.Binding]:
        """Yields the names that the project has imported up to the current line."""
        lines = _running_lines(frame)
        for name in imports.own.keys() & sys.modules.keys():
            source, line = self._effects.source(name), lines.get(name, sys.maxsize)
            for node in (it for it in _top_level_imports(source.tree) if it.lineno <= line):
                for path in imports.imported_names(node, source.package):
                    yield imports.Binding(path, is_complete=(node.end_lineno or 0) < line)

    def _add_effects(self, frame: FrameType) -> None:
        """Adds the packages that the project's source may change before the current line."""
        lines = _running_lines(frame)
        for name in list(imports.own) if self._is_early else ():
            effects = set(self._effects.up_to(name, lines.get(name, sys.maxsize)))
            self.affected |= effects
            self._is_early &= EVERY_PACKAGE not in effects
