"""Builds the snapshot of a project that each instance must import for itself.

The first pass of the build runs the project without its environment, and what that run does to
libraries cannot be undone. So that pass only writes a plan, and `build.sh` starts a fresh
interpreter, which imports libraries and compiles the project but never runs it. If a library fails
to import there, the plan defers it and the pass is repeated, so no failed import is in a snapshot.
"""

import importlib
import marshal
import os
import sys
from collections import Counter
from importlib.machinery import ExtensionFileLoader, ModuleSpec
from typing import NamedTuple, NoReturn

from . import archive, exits, imports
from .import_order import ImportOrder

# Only `build.sh` renames the next plan to the current one, so another command cannot reuse a plan.
PLAN = f"{imports.PROJECT}out/plan"
NEXT_PLAN = f"{imports.PROJECT}out/next-plan"


class Plan(NamedTuple):
    """What a later pass needs to know about the first."""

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


def _is_kit(name: str) -> bool:
    return name.startswith(f"{__package__}.")


def _restart(plan: Plan) -> NoReturn:
    with open(NEXT_PLAN, "wb") as file:
        file.write(marshal.dumps(tuple(plan)))
    error = RuntimeError("this project needs another pass of the build")
    error.add_note(f"error: {error}; copy build.sh from a new project, and run it")
    raise error


def end_first_pass(order: ImportOrder) -> NoReturn:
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
    with open(exits.WARNINGS) as file:
        warnings = file.read()
    _restart(Plan(sources, libraries, deferred, native, required, archive.excluded, warnings))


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
        if name in plan.deferred:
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
    for name in plan.required:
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
