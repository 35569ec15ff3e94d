"""Builds the snapshot of a project that leaves imports to each instance: those of all its own
modules, or only those that its functions make.

The first pass of the build runs the project and the imports in its functions, and what that run
does to libraries cannot be undone. So that pass only writes a plan, and `build.sh` starts a fresh
interpreter, which compiles the deferred modules but never runs them. If a library fails to import
there, the plan defers it and the pass is repeated, so no failed import is in a snapshot.

A function's import can run code without loading a module, as through a module's `__getattr__` or an
import hook. A pass in which it runs any code of the project or of an untested package is discarded.
"""

import ast
import importlib
import marshal
import os
import sys
from collections import Counter
from collections.abc import Iterator
from importlib.machinery import ExtensionFileLoader, ModuleSpec
from typing import NamedTuple, NoReturn

from . import archive, exits, imports
from .import_order import Definition, Effects, ImportOrder, Source

# Only `build.sh` renames the next plan to the current one, so another command cannot reuse a plan.
PLAN = f"{imports.PROJECT}out/plan"
NEXT_PLAN = f"{imports.PROJECT}out/next-plan"


class Plan(NamedTuple):
    """What a later pass needs to know about the first."""

    # Whether each instance imports the project. Otherwise the build does.
    varies: bool
    # The source file of each module of the project and of its libraries.
    sources: dict[str, str]
    # The library modules that the first pass imported, in order, and those left to the instance.
    libraries: list[str]
    deferred: set[str]
    native: set[str]
    # The modules to import first, with all that they import, even if those modules are deferred.
    required: list[str]
    excluded_folders: set[str]
    warnings: str


class _EffectsAnywhere(Effects):
    """Finds the packages that any code of the project may change, one statement at a time."""

    def of_project(self) -> Iterator[tuple[str, frozenset[str]]]:
        """Yields each effect, with the modules that are surely imported before it."""
        for name in imports.own:
            source = self.source(name)
            if not imports.has_run(name):
                source.certain_imports.clear()
            for node, loaded in imports.statements(source.tree, source.package):
                yield from ((it, loaded) for it in self._of(source, node, is_called=True))

    def _is_known(self, path: str) -> bool:
        return super()._is_known(path) or not imports.own.keys().isdisjoint(imports.lineage(path))

    def _parts(self, node: ast.AST) -> list[ast.AST]:
        return [it for it in super()._parts(node) if not isinstance(it, imports.BLOCK_PARTS)]

    def _of_body(self, source: Source, definition: Definition) -> Iterator[str]:
        return iter(())


def try_late_imports(order: ImportOrder, varies: bool) -> None:
    """Runs the imports that functions make, so that `order` can tell which must be deferred."""
    imports.find_own_modules()
    effects = set(_EffectsAnywhere().of_project())
    if not varies:
        # The top-level code has run, and stays in the snapshot with all that it imported.
        order.deferred.clear()
    inherited = set(order.affected) if varies else set()

    def effects_before(module: str) -> set[str]:
        deferred = {it.partition(".")[0] for it in order.deferred}
        return inherited | deferred | {it for it, loaded in effects if module not in loaded}

    order.effects_before, had_asyncio = effects_before, "asyncio" in sys.modules
    # A lazy module runs in the instance, so a further pass must compile what it imports.
    if not all(map(imports.has_run, imports.own.keys() & sys.modules.keys())):
        order.is_tainted = True
    imports.import_for_functions()
    # A coroutine needs its event loop before it reaches an import statement.
    if "asyncio" in sys.modules and not had_asyncio and imports.has_coroutines():
        order.required.add("asyncio")
    for module in order.left - order.required:
        exits.notes.add(
            f"note: only a function imports {module.partition('.')[0]} or a part of it, so "
            "each instance repeats that import; to save time, move it to the top of app.py\n"
        )
    # The project does not name these modules, so it does not prepare for them.
    effects.clear()
    imports.import_for_libraries()
    order.effects_before = None


def _is_kit(name: str) -> bool:
    return name.startswith(f"{__package__}.")


def _restart(plan: Plan) -> NoReturn:
    with open(NEXT_PLAN, "wb") as file:
        file.write(marshal.dumps(tuple(plan)))
    error = RuntimeError("this project needs another pass of the build")
    error.add_note(f"error: {error}; copy build.sh from a new project, and run it")
    raise error


def end_first_pass(order: ImportOrder, varies: bool) -> NoReturn:
    """Writes the plan, and fails so that this interpreter is not saved."""
    specs: list[ModuleSpec] = [*order.modules.values(), *(it for it, _ in imports.own.values())]
    specs += imports.compiled.values()
    sources = {it.name: it.origin for it in specs if it.origin and it.origin.endswith(".py")}
    loaded = [it for it in order.modules if sys.modules.keys() >= set(imports.lineage(it))]
    # An adapter is imported by the library that it adapts.
    libraries = [it for it in loaded if not _is_kit(it)]
    deferred = {it for it in libraries if not order.deferred.isdisjoint(imports.lineage(it))}
    native = {it.name for it in specs if isinstance(it.loader, ExtensionFileLoader)}
    native = {it for it in native if it.partition(".")[0] not in sys.stdlib_module_names}
    # An instance cannot load a native extension. The core of pydantic has no settings to miss.
    required = sorted(native & order.early & deferred | {"pydantic_core"} & sources.keys())
    required += order.required
    with open(exits.WARNINGS) as file:
        warnings = file.read()
    folders = archive.excluded
    _restart(Plan(varies, sources, libraries, deferred, native, required, folders, warnings))


def read_plan() -> Plan | None:
    """Returns the plan, or `None` in the first pass."""
    if not os.path.exists(PLAN):
        return None
    with open(PLAN, "rb") as file:
        return Plan(*marshal.loads(file.read()))


def _import_libraries(plan: Plan) -> set[str]:
    """Imports the modules that are not deferred, and returns those that have to be."""
    failed: set[str] = set()
    for name in plan.libraries:
        # Importing a lazy module again would run it.
        if name in plan.deferred or name in sys.modules:
            continue
        imports.refused = []
        try:
            importlib.import_module(name)
        except (Exception, SystemExit):
            failed.add(name)
        # The library may have caught the refusal and continued without the module.
        if imports.refused:
            failed.add(name)
        if name in failed and name in plan.sources:
            imports.keep(name, plan.sources[name])
    imports.refused = None
    return failed


def run(plan: Plan) -> None:
    """Imports the libraries that do not depend on the project, and compiles the other modules."""
    for name, source in plan.sources.items():
        if source.startswith(imports.PROJECT) and not source.startswith(imports.KIT):
            imports.keep(name, source)
    imports.refused = []
    with imports.without_hooks():
        for name in plan.required:
            if name not in sys.modules:
                importlib.import_module(name)
    imports.refused = None
    plan.deferred.difference_update(sys.modules)
    if native := sorted(plan.native & plan.deferred):
        raise RuntimeError(
            f"the native extension {native[0]} can only be imported at build time, but its import "
            "may depend on the project's earlier code; import its package first in app.py"
        )
    for name in plan.deferred & plan.sources.keys():
        imports.keep(name, plan.sources[name])
    if failed := _import_libraries(plan):
        _restart(plan._replace(deferred=plan.deferred | failed))
    for name in plan.sources.keys() - sys.modules.keys():
        imports.keep(name, plan.sources[name])
    archive.excluded.update(plan.excluded_folders)


def write_warnings(plan: Plan) -> None:
    """Restores the warnings of the first pass, and reports the cost of deferred modules."""
    packages = Counter(it.partition(".")[0] for it in sorted(plan.deferred))
    with open(exits.WARNINGS, "w") as file:
        file.write(plan.warnings)
        if packages:
            largest = ", ".join(name for name, _ in packages.most_common(3))
            file.write(
                f"note: each instance imports up to {len(plan.deferred)} library module(s) "
                f"(mostly {largest}), which may depend on your earlier code; to save time, "
                "import the independent ones at the top of app.py; see out/deferred\n"
            )
    with open(f"{imports.PROJECT}out/deferred", "w") as file:
        file.writelines(f"{it}\n" for it in plan.libraries if it in plan.deferred)
