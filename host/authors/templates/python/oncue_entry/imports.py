"""Adapts libraries as they are imported, and imports at build time what the project will need. A
module that is first imported by a running handler is compiled from `archive`, in each instance."""

import ast
import contextlib
import dis
import importlib
import sys
from collections.abc import Iterable, Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from inspect import CO_COROUTINE
from os.path import dirname, normpath
from types import CodeType, ModuleType
from typing import Any

from . import unsupported

PROJECT = dirname(dirname(__file__)) + "/"
KIT = (f"{PROJECT}oncue/", f"{PROJECT}oncue_entry/")

# Modules of the standard library and of packages that need help here, and the module that gives it.
# Each costs memory, so only a handler that imports one has it.
ADAPTED = {
    "asyncio": ".event_loop",
    "botocore.session": ".libraries.for_botocore",
    "concurrent.futures.thread": ".libraries.for_threads",
    "dateutil.tz": ".dateutil_zones",
    "http.client": ".http_client",
    "httpx": ".libraries.for_httpx",
    "jwt.algorithms": ".libraries.for_jwt",
    "logging": ".log_level",
    "logging.handlers": ".log_buffers",
    "oncue.sql": ".libraries.for_sql",
    "pytz": ".pytz_zones",
    "sqlalchemy": ".libraries.for_sqlalchemy",
    "sqlite3.dbapi2": ".libraries.for_sqlite",
    "threading": ".libraries.for_threading",
    "urllib3.connection": ".libraries.for_urllib3",
    "zoneinfo": ".time_zones",
}

# What a library imports on first use. Importing it at build time saves compiling it per instance.
ALSO_NEEDED = {
    "boto3": "boto3.s3.inject boto3.s3.transfer",
    "email.message": "email.contentmanager email.generator email.policy",
    "importlib.metadata": "importlib.metadata._adapters",
    "openpyxl": "openpyxl.packaging.extended",
    "requests": "netrc",
    "socket": "encodings.idna",
}

# What the standard library imports when it is first used, by a name in the code that leads there.
ON_FIRST_USE = {"strptime": "_strptime"}
ENCODINGS = (
    "ascii cp437 cp850 cp1250 cp1251 cp1252 iso8859_15 latin_1 unicode_escape "
    "utf_8_sig utf_16 utf_16_be utf_16_le utf_32 utf_32_be utf_32_le"
)

# The nodes that make up the blocks of a compound statement.
BLOCK_PARTS = (ast.stmt, ast.ExceptHandler, ast.match_case)
ABSENT = object()
# An instance meets these errors again if it makes the import. `KeyError` is raised for a namespace
# package whose parent is not imported.
UNREADABLE = (KeyError, SyntaxError)

# The search path and the finders before the project has run. `Snapshot` fills them in.
INITIAL_PATH: list[str] = []
INITIAL_FINDERS: list[Any] = []
# The project's own modules, by name: how each was found, and its code.
own: dict[str, tuple[ModuleSpec, CodeType]] = {}
# The library modules that the build has compiled for an instance to import.
compiled: dict[str, ModuleSpec] = {}
# While `preload` imports a library, the modules that it tried to import but that must not run yet.
refused: list[str] | None = None


def variables_of(module: object) -> dict[str, Any]:
    """Returns a module's variables. `vars`, `dir` and `getattr` could run a lazy module's code."""
    if issubclass(type(module), ModuleType):
        return vars(ModuleType)["__dict__"].__get__(module)
    return {}


def has_run(name: str) -> bool:
    """Returns whether a module has surely run, unlike one that `LazyLoader` has only prepared."""
    return type(sys.modules.get(name)) is ModuleType


def is_lazy(module: object) -> bool:
    """Returns whether a module may have attributes that are not among its variables."""
    return type(module) is not ModuleType or "__getattr__" in variables_of(module)


def parse(spec: ModuleSpec) -> ast.Module:
    """Parses a module's source. The project may have replaced the loader in `spec`."""
    path = spec.origin or ""
    return ast.parse(SourceFileLoader(spec.name, path).get_data(path))


@contextlib.contextmanager
def without_hooks() -> Iterator[None]:
    """Hides the kit's own imports from the finders that the project and its libraries added."""
    finders, sys.meta_path = sys.meta_path, list(INITIAL_FINDERS)
    try:
        yield
    finally:
        finders += (it for it in sys.meta_path if it not in INITIAL_FINDERS)
        sys.meta_path = finders


def _release(name: str, code: CodeType) -> CodeType:
    if refused is not None:
        refused.append(name)
        raise ImportError(f"only an instance may import {name}", name=name)
    return code


class _Own(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType:
        return _release(fullname, own[fullname][1])


class _Adapted(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        parent, _, name = self.name.rpartition(".")
        if parent:
            setattr(sys.modules[parent], name, module)
        importlib.import_module(ADAPTED[self.name], __package__).install()


class _Socket(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        importlib.import_module(".net.sockets", __package__).prepare()
        super().exec_module(module)


class _Ssl(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        sys.modules["ssl"] = importlib.import_module(".net.tls", __package__)


# Modules of the standard library whose native parts are replaced.
REPLACED = {"socket": _Socket, "ssl": _Ssl}


def _folder(source: str) -> str:
    """Returns the entry of the search path in which a module's source is found."""
    return dirname(source.removesuffix("/__init__.py"))


def _is_found_first(spec: ModuleSpec, path: Sequence[str] | None) -> bool:
    """Returns whether a search, whose path may differ from the build's, leads to a kept module."""
    source = spec.origin or ""
    # Searching is expensive, and the path is usually unchanged.
    is_usual = sys.path == INITIAL_PATH if path is None else len(path) == 1
    if is_usual and _folder(source) in (path or sys.path):
        return True
    found = PathFinder.find_spec(spec.name, path)
    return found is not None and normpath(found.origin or "") == normpath(source)


class Finder:
    """Keeps the code of the project's modules, so that an instance needs no files for them."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        kept = own[name][0] if name in own else compiled.get(name)
        if kept and _is_found_first(kept, path):
            return kept
        spec = PathFinder.find_spec(name, path, target)
        if spec is None:
            unsupported.note_missing(name, path)
        if spec is None or not isinstance(spec.loader, SourceFileLoader):
            return spec
        file = spec.loader.path
        if name in ADAPTED:
            spec.loader = _Adapted(name, file)
        elif name in REPLACED:
            spec.loader = REPLACED[name](name, file)
        elif file.startswith(PROJECT) and not file.startswith(KIT):
            try:
                source = spec.loader.get_data(file)
            except RuntimeError as error:
                if not kept:
                    raise
                raise RuntimeError(
                    f"the search path leads to {file.removeprefix(PROJECT)}, but the build found "
                    f"{name} in {str(kept.origin).removeprefix(PROJECT)}; give the modules "
                    "different names, and choose between them with if and import statements"
                ) from error
            own[name] = (spec, compile(source, file, "exec"))
            spec.loader = _Own(name, file)
        return spec


def keep(name: str, source: str) -> None:
    """Compiles a module without running it, so that an instance can import it cheaply."""
    if name in own or name in compiled:
        return
    spec = Finder().find_spec(name, [_folder(source)])
    if spec and name not in own and isinstance(spec.loader, SourceFileLoader):
        # The project may have caught this error in the first pass. An instance meets it again.
        with contextlib.suppress(SyntaxError):
            code = spec.loader.source_to_code(spec.loader.get_data(source), source)
            vars(spec.loader)["get_code"] = lambda _: _release(name, code)
            compiled[name] = spec


def lineage(name: str) -> list[str]:
    """Returns the names of a module and of the packages that contain it."""
    parts = name.split(".")
    return [".".join(parts[: count + 1]) for count in range(len(parts))]


def imported_names(node: ast.Import | ast.ImportFrom, package: str) -> list[str]:
    """Returns the full name of each module or attribute that a statement in `package` imports."""
    if isinstance(node, ast.Import):
        return [it.name for it in node.names]
    base = package.rsplit(".", node.level - 1)[0] if node.level else ""
    return [".".join(filter(None, (base, node.module, it.name))) for it in node.names]


def live_children(node: ast.AST) -> Iterable[ast.AST]:
    """Returns the children of a node, except for a branch that never runs in a handler."""
    match node:
        case ast.If(
            ast.Name("TYPE_CHECKING")
            | ast.Attribute(_, "TYPE_CHECKING")
            | ast.Compare(ast.Name("__name__"), [ast.Eq()], [ast.Constant("__main__")])
        ):
            return node.orelse
    return ast.iter_child_nodes(node)


def statements(
    node: ast.AST, package: str, loaded: frozenset[str] = frozenset()
) -> Iterator[tuple[ast.AST, frozenset[str]]]:
    """Yields the statements below a node, each with the modules that are surely imported first."""
    live = set(live_children(node))
    for _, block in ast.iter_fields(node):
        before = loaded
        for child in block if isinstance(block, list) else ():
            if isinstance(child, BLOCK_PARTS) and child in live:
                yield child, before
                yield from statements(child, package, before)
                if isinstance(child, (ast.Import, ast.ImportFrom)):
                    before = before.union(*map(lineage, imported_names(child, package)))


class Binding:
    """The objects that the project got from importing a full name, such as `conf.mode`."""

    def __init__(self, path: str, is_complete: bool) -> None:
        self._path, self._is_complete = path, is_complete
        self._objects = self._look_up()

    def _look_up(self) -> dict[str, object]:
        found: dict[str, object] = {it: sys.modules.get(it) for it in lineage(self._path)}
        found = {name: module for name, module in found.items() if module is not None}
        parent, _, name = self._path.rpartition(".")
        if issubclass(type(module := found.get(parent)), ModuleType):
            variables = variables_of(module)
            public = variables.get("__all__", [it for it in variables if not it.startswith("_")])
            for it in public if name == "*" else [name]:
                # An attribute that is computed on demand may be different each time.
                if it in variables or (is_lazy(module) and self._is_complete):
                    found[f"{parent}:{it}"] = variables.get(it, object())
        return found

    def is_unchanged(self) -> bool:
        """Returns whether the import would still give the same objects. A statement that is not
        complete may add further ones."""
        now = self._look_up()
        names = now.keys() | self._objects.keys() if self._is_complete else self._objects.keys()
        return all(now.get(it, ABSENT) is self._objects.get(it, ABSENT) for it in names)


def _possible_imports(node: ast.AST, spec: ModuleSpec) -> Iterator[str]:
    """Yields what a module may import. A library's functions are left to `archive`."""
    if isinstance(node, (ast.Import, ast.ImportFrom)):
        yield from imported_names(node, spec.parent or "")
    elif spec.name in own or not isinstance(node, (ast.expr, ast.FunctionDef)):
        for child in live_children(node):
            yield from _possible_imports(child, spec)


def _locate(name: str) -> Iterator[ModuleSpec]:
    """Yields the specs of a module and its packages that are not imported, without running any."""
    path = None
    for part in lineage(name):
        if part in sys.modules:
            path = variables_of(sys.modules[part]).get("__path__")
        elif spec := Finder().find_spec(part, path):
            yield spec
            path = spec.submodule_search_locations
        else:
            return
        if path is None:
            return
        # The path of a namespace package changes with `sys.path`.
        path = list(path)


def find_own_modules() -> None:
    """Compiles the modules of the project that its import statements name, without running any."""
    seen: set[str] = set()
    while unseen := own.keys() - seen:
        seen |= unseen
        for spec in [own[it][0] for it in sorted(unseen)]:
            for name in _possible_imports(parse(spec), spec):
                with contextlib.suppress(*UNREADABLE):
                    list(_locate(name))


def keep_skipped_imports() -> None:
    """Compiles the modules that the project may import, although the build has not."""
    names = [module for use, module in ON_FIRST_USE.items() if mentions(use)]
    unread, seen = [spec for spec, _ in own.values()], set(own)
    while unread or names:
        with contextlib.suppress(*UNREADABLE):
            if not names:
                spec = unread.pop()
                names += _possible_imports(parse(spec), spec)
                continue
            for spec in _locate(names.pop()):
                if spec.name not in seen and isinstance(spec.loader, SourceFileLoader):
                    seen.add(spec.name)
                    keep(spec.name, spec.loader.path)
                    unread.append(spec)
    # Its adapter must choose the services to copy. This pass of the build is discarded.
    if "botocore.session" in compiled:
        importlib.import_module("botocore.session")


def _functions(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _functions(constant)


def own_strings() -> set[str]:
    """Returns the string constants in the project's modules."""
    values = [it.co_consts for _, code in own.values() for it in (code, *_functions(code))]
    strings: set[str] = set()
    while values:
        for value in values.pop():
            if isinstance(value, str):
                strings.add(value)
            elif isinstance(value, (tuple, frozenset)):
                values.append(tuple(value))
    return strings


def mentions(name: str) -> bool:
    """Returns whether the project's code uses a global, an attribute or an import of this name."""
    return any(name in it.co_names for _, code in own.values() for it in (code, *_functions(code)))


def _maxsize_lines(code: CodeType, names: set[str]) -> Iterator[int]:
    """Yields the lines that use `sys.maxsize`, given the names under which `sys` is imported."""
    steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
    imported = None
    for before, step in zip(steps, steps[1:], strict=False):
        if step.opname == "IMPORT_NAME":
            imported = step.argval
        elif step.opname in ("IMPORT_FROM", "LOAD_ATTR") and step.argval == "maxsize":
            owner = imported if step.opname == "IMPORT_FROM" else before.argval
            # One instruction can store or load two local variables.
            if (owner[-1] if owner and isinstance(owner, tuple) else owner) in names:
                yield step.positions.lineno


def uses_of_maxsize() -> Iterator[str]:
    """Yields the file and line of each use of `sys.maxsize` in the project's modules."""
    for name, (_, code) in sorted(own.items()):
        variables = variables_of(sys.modules.get(name))
        names = {"sys", *(key for key, value in variables.items() if value is sys)}
        codes = [it for it in (code, *_functions(code)) if "maxsize" in it.co_names]
        for line in sorted({line for it in codes for line in _maxsize_lines(it, names)}):
            yield f"{code.co_filename.removeprefix(PROJECT)}:{line}"


def place_of(error: BaseException) -> str:
    """Returns the file and line of an error's innermost frame in the project, as a prefix."""
    place, trace = "", error.__traceback__
    while trace is not None:
        if trace.tb_frame.f_globals.get("__name__") in own:
            place = f"{trace.tb_frame.f_code.co_filename}:{trace.tb_lineno}: "
        trace = trace.tb_next
    if isinstance(error, SyntaxError) and error.filename:
        place = f"{error.filename}:{error.lineno}: "
    return place.removeprefix(PROJECT)


def has_coroutines() -> bool:
    """Returns whether the project has an `async def`."""
    return any(it.co_flags & CO_COROUTINE for _, code in own.values() for it in _functions(code))


def may_be_async() -> bool:
    """Whether asyncio is imported, or the project has an `async def`."""
    return "asyncio" in sys.modules or "asyncio" in compiled or has_coroutines()


def _import_for(function: CodeType, package: str | None) -> None:
    steps = [step for step in dis.get_instructions(function) if step.opname != "EXTENDED_ARG"]
    for level, names, step in zip(steps, steps[1:], steps[2:], strict=False):
        if step.opname == "IMPORT_NAME":
            try:
                __import__(step.argval, {"__package__": package}, None, names.argval, level.argval)
            except (Exception, SystemExit) as error:
                # The module may be optional, or the function may prepare for it. Otherwise the
                # function meets the same error when it runs.
                is_optional = {"ImportError", "ModuleNotFoundError"} & set(function.co_names)
                if unsupported.explain(error) and not is_optional:
                    raise


def import_for_functions() -> None:
    """Runs the import statements in the functions of the project's imported modules."""
    seen: set[str] = set()
    while unseen := sorted(own.keys() & sys.modules.keys() - seen):
        seen.update(unseen)
        for spec, code in (own[name] for name in unseen):
            unsupported.check(spec.name, [code, *_functions(code)])
            for function in _functions(code):
                _import_for(function, spec.parent)


def import_for_libraries() -> None:
    """Imports what libraries import on first use."""
    for use, module in ON_FIRST_USE.items():
        if mentions(use):
            importlib.import_module(module)
    for library, names in ALSO_NEEDED.items():
        for name in names.split() if library in sys.modules else ():
            # Another version of the library may not have the module.
            with contextlib.suppress(ImportError):
                importlib.import_module(name)


def import_encodings() -> None:
    """Imports the usual encodings."""
    with without_hooks():
        for encoding in ENCODINGS.split():
            importlib.import_module(f"encodings.{encoding}")
