"""Adapts libraries as they are imported, and imports at build time what the project will need. A
module that is first imported by a running handler is compiled from `archive`, in each instance."""

import contextlib
import dis
import importlib
import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from inspect import CO_COROUTINE
from os.path import dirname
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

# The project's own modules, by name: how each was found, and its code.
own: dict[str, tuple[ModuleSpec, CodeType]] = {}
# The paths of the project's namespace packages that a function may import, by name.
_namespaces: dict[str, list[str]] = {}


class _Own(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType:
        return own[fullname][1]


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


class Finder:
    """Keeps the code of the project's modules, so that they can be imported again without files."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name in own:
            return own[name][0]
        if name in _namespaces:
            namespace = ModuleSpec(name, None)
            namespace.submodule_search_locations = _namespaces[name]
            return namespace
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
            own[name] = (spec, compile(spec.loader.get_data(file), file, "exec"))
            spec.loader = _Own(name, file)
        return spec


def _functions(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _functions(constant)


def own_strings() -> set[str]:
    """Returns the string constants in the project's modules."""
    return _strings([it for _, code in own.values() for it in (code, *_functions(code))])


def _strings(codes: list[CodeType]) -> set[str]:
    values = [it.co_consts for it in codes]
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


def may_be_async() -> bool:
    """Whether asyncio is imported, or the project has an `async def`."""
    functions = (function for _, code in own.values() for function in _functions(code))
    return "asyncio" in sys.modules or any(it.co_flags & CO_COROUTINE for it in functions)


def _find(name: str, path: list[str] | None) -> ModuleSpec | None:
    """Finds a module without running the package that contains it."""
    parent = name.rpartition(".")[0]
    # Python reads the path of a nested namespace package's parent from `sys.modules`.
    placeholder = ModuleType(parent)
    vars(placeholder)["__path__"] = path
    sys.modules.setdefault(parent, placeholder)
    try:
        spec = Finder().find_spec(name, path)
        if spec and spec.loader is None:
            folders = list(spec.submodule_search_locations or ())
            if any(it.startswith(PROJECT) for it in folders):
                _namespaces[name] = folders
        return spec
    finally:
        if sys.modules[parent] is placeholder:
            del sys.modules[parent]


def _store(name: str, visited: set[str]) -> bool:
    """Compiles a module of the project, its parents and what they import, without running them.
    Returns False if the module is not part of the project."""
    parent, path = name.rpartition(".")[0], None
    if parent:
        if not _store(parent, visited):
            return False
        path = _namespaces.get(parent) or own[parent][0].submodule_search_locations
        path = list(getattr(sys.modules.get(parent), "__path__", path) or ())
    if name in sys.builtin_module_names or (name in sys.modules and _is_library(name)):
        return False
    if _find(name, path) is None and parent in own:
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    if name in own and name not in sys.modules and name not in visited:
        visited.add(name)
        try:
            _import_for(own[name][1], own[name][0].parent, visited)
        except ImportError:
            # This import may be optional, and a later one required.
            visited.remove(name)
            raise
    return name in own or name in _namespaces


def _is_library(name: str) -> bool:
    """Returns whether an imported module is neither the project's nor a namespace package."""
    spec = getattr(sys.modules[name], "__spec__", None)
    return name not in own and (spec is None or spec.origin is not None)


def _prepare(name: str, members: Sequence[str], visited: set[str]) -> None:
    """Makes `from name import members` work without files. No code of the project runs."""
    if not _store(name, visited):
        __import__(name, fromlist=members)
        return
    if "*" in members and name in own and "__all__" in own[name][1].co_names:
        members = sorted(filter(str.isidentifier, _strings([own[name][1]])))
    for member in members:
        try:
            if not _store(f"{name}.{member}", visited) and name in _namespaces:
                __import__(name, fromlist=[member])
        except ImportError as error:
            # The member need not be a module.
            if unsupported.explain(error):
                raise


def _import_statements(code: CodeType) -> Iterator[tuple[int, str, int, Sequence[str]]]:
    """Yields the offset, module, level and members of each import, except for type checkers."""
    ignored = ("EXTENDED_ARG", "TO_BOOL")
    steps = [step for step in dis.get_instructions(code) if step.opname not in ignored]
    skip_to = 0
    for first, second, step in zip(steps, steps[1:], steps[2:], strict=False):
        if second.argval == "TYPE_CHECKING" and step.opname.endswith("IF_FALSE"):
            skip_to = max(skip_to, step.argval)
        elif step.opname == "IMPORT_NAME" and step.offset >= skip_to:
            yield step.offset, step.argval, first.argval, second.argval or ()


def _is_optional(code: CodeType, offset: int) -> bool:
    """Returns whether the code may catch the failure of the import at this offset."""
    if not {"ImportError", "ModuleNotFoundError"} & set(code.co_names):
        return False
    guarded = vars(dis.Bytecode(code))["exception_entries"]
    return code.co_name != "<module>" or any(it.start <= offset < it.end for it in guarded)


def _import_for(code: CodeType, package: str | None, visited: set[str]) -> None:
    for name in ON_FIRST_USE.keys() & code.co_names:
        importlib.import_module(ON_FIRST_USE[name])
    for offset, name, level, members in _import_statements(code):
        if level:
            parts = package.split(".") if package else []
            if level > len(parts):
                continue
            name = ".".join([*parts[: len(parts) - level + 1], name]).rstrip(".")
        try:
            _prepare(name, members, visited)
        except ImportError as error:
            # It may be optional. The code meets the same error when it runs.
            if unsupported.explain(error) and not _is_optional(code, offset):
                raise


def import_late_modules() -> None:
    """Imports what the project's functions and its libraries import on first use. The project's
    own modules are only compiled, because an import statement may never run."""
    seen: set[str] = set()
    visited: set[str] = set()
    while unseen := sorted(own.keys() - seen):
        seen.update(unseen)
        for spec, code in (own[name] for name in unseen):
            unsupported.check(spec.name, [code, *_functions(code)])
            for function in _functions(code):
                _import_for(function, spec.parent, visited)
    for library, names in ALSO_NEEDED.items():
        for name in names.split() if library in sys.modules else ():
            # Another version of the library may not have the module.
            with contextlib.suppress(ImportError):
                importlib.import_module(name)


def import_encodings() -> None:
    """Imports the usual encodings."""
    for encoding in ENCODINGS.split():
        importlib.import_module(f"encodings.{encoding}")
