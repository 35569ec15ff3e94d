"""Adapts libraries as they are imported, and imports at build time what the project will need. A
module that is first imported by a running handler is compiled from `archive`, in each instance."""

import ast
import contextlib
import dis
import importlib
import os
import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from inspect import CO_COROUTINE
from os.path import dirname, normpath
from types import CodeType, ModuleType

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

# The search path before the project has run. `Snapshot` fills it in.
INITIAL_PATH: list[str] = []
# The project's own modules, by name: how each was found, and its code.
own: dict[str, tuple[ModuleSpec, CodeType]] = {}
# The modules that ran at build time although only a function imports them.
run_early: set[str] = set()
# The modules of untested packages that the project's functions import, and the build does not.
left_to_functions: set[str] = set()
# The library modules that the build has compiled for an instance to import.
compiled: dict[str, ModuleSpec] = {}
# While `preload` imports a library, the modules that it tried to import but that must not run yet.
refused: list[str] | None = None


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
            path = getattr(sys.modules[part], "__dict__", {}).get("__path__")
        elif spec := Finder().find_spec(part, path):
            yield spec
            path = spec.submodule_search_locations
        else:
            return
        if path is None:
            return
        # The path of a namespace package changes with `sys.path`.
        path = list(path)


def _keep_all(names: list[str], unread: list[ModuleSpec], tested: Collection[str] = ()) -> None:
    """Compiles the named modules, and all that they and the `unread` modules may import. Modules
    of the `tested` packages are imported instead."""
    seen = set(own)
    while unread or names:
        # An instance meets the error again if it makes the import. `KeyError` is raised for a
        # namespace package whose parent is not imported.
        with contextlib.suppress(KeyError, SyntaxError):
            if not names:
                spec = unread.pop()
                names += _possible_imports(ast.parse(spec.loader.get_data(spec.origin)), spec)
                continue
            for spec in _locate(names.pop()):
                if spec.name.partition(".")[0] in tested:
                    with contextlib.suppress(ImportError):
                        importlib.import_module(spec.name)
                elif spec.name not in seen and isinstance(spec.loader, SourceFileLoader):
                    seen.add(spec.name)
                    keep(spec.name, spec.loader.path)
                    unread.append(spec)


def keep_skipped_imports() -> None:
    """Compiles the modules that only another run of the project's top-level code would import."""
    names = [module for use, module in ON_FIRST_USE.items() if mentions(use)]
    _keep_all(names, [spec for spec, _ in own.values()])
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
        variables = getattr(sys.modules.get(name), "__dict__", {})
        names = {"sys", *(key for key, value in variables.items() if value is sys)}
        codes = [it for it in (code, *_functions(code)) if "maxsize" in it.co_names]
        for line in sorted({line for it in codes for line in _maxsize_lines(it, names)}):
            yield f"{code.co_filename.removeprefix(PROJECT)}:{line}"


def may_be_async() -> bool:
    """Whether asyncio is imported, or the project has an `async def`."""
    functions = (function for _, code in own.values() for function in _functions(code))
    has_asyncio = "asyncio" in sys.modules or "asyncio" in compiled
    return has_asyncio or any(it.co_flags & CO_COROUTINE for it in functions)


def _leave_to_function(module: str, attributes: Iterable[str]) -> bool:
    """Leaves an import to the instance if it is of an installed package, and returns whether so."""
    package = module.partition(".")[0]
    spec = Finder().find_spec(package, None)
    if spec is None:
        return False
    places = list(spec.submodule_search_locations or [spec.origin or ""])
    if any(it.startswith(PROJECT) for it in places):
        return False
    files = [*places, *(it for place in places for _, _, names in os.walk(place) for it in names)]
    # An instance cannot load a native extension.
    if any(it.endswith(".so") for it in files):
        run_early.update({package} - sys.modules.keys())
        return False
    left_to_functions.update([module, *(f"{module}.{it}" for it in attributes)])
    return True


def _import_for(function: CodeType, package: str | None, stable: Collection[str] | None) -> None:
    for name in ON_FIRST_USE.keys() & function.co_names:
        importlib.import_module(ON_FIRST_USE[name])
    steps = [step for step in dis.get_instructions(function) if step.opname != "EXTENDED_ARG"]
    for level, names, step in zip(steps, steps[1:], steps[2:], strict=False):
        if step.opname == "IMPORT_NAME":
            is_unknown = stable is not None and step.argval.partition(".")[0] not in stable
            if is_unknown and not level.argval:
                if _leave_to_function(step.argval, names.argval or ()):
                    continue
            try:
                __import__(step.argval, {"__package__": package}, None, names.argval, level.argval)
            except ImportError as error:
                # It may be optional. The function meets the same error when it runs.
                is_optional = {"ImportError", "ModuleNotFoundError"} & set(function.co_names)
                if unsupported.explain(error) and not is_optional:
                    raise


def import_late_modules(stable: Collection[str] | None, tested: Collection[str]) -> None:
    """Imports what the project's functions and its libraries import on first use. If `stable` is
    given, other packages are only compiled, because a function may prepare for their import."""
    seen: set[str] = set()
    imported = set(own)
    while unseen := sorted(own.keys() - seen):
        seen.update(unseen)
        for spec, code in (own[name] for name in unseen):
            unsupported.check(spec.name, [code, *_functions(code)])
            for function in _functions(code):
                _import_for(function, spec.parent, stable)
    run_early.update(own.keys() - imported)
    _keep_all(sorted(left_to_functions), [], tested)
    for library, names in ALSO_NEEDED.items():
        for name in names.split() if library in sys.modules else ():
            # Another version of the library may not have the module.
            with contextlib.suppress(ImportError):
                importlib.import_module(name)


def import_encodings() -> None:
    """Imports the usual encodings."""
    for encoding in ENCODINGS.split():
        importlib.import_module(f"encodings.{encoding}")
