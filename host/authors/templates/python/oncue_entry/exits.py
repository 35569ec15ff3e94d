"""Reports functions that are registered with `atexit`. The host discards an instance without
shutting Python down, so they never run. Running them after each message would close what the
instance's next message needs."""

import atexit
import gc
import sys
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any

from . import imports, lookups, unfinished

# The exit functions of these packages normally only release resources.
HARMLESS = {"certifi", "openpyxl", *sys.stdlib_module_names}
PROBLEM = "registers a function with atexit, but a handler never runs such functions"
WARNINGS = f"{imports.PROJECT}out/warnings"

_register = atexit.register
_packages: set[str] = set()
# Further lines for `build.sh` to show.
notes: set[str] = set()
is_building = True


def _warning(package: str) -> str:
    return f"warning: {package} {PROBLEM}; if it buffers data, flush it before handle returns\n"


def _checked(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    module = sys._getframe(1).f_globals.get("__name__", "")
    package = module.partition(".")[0]
    if module in imports.own:
        raise RuntimeError(f"{module} {PROBLEM}; call the function before handle returns")
    if package not in HARMLESS and package not in _packages:
        _packages.add(package)
        if not is_building:
            sys.stderr.write(_warning(package))
    return _register(function, *args, **kwargs)


def install() -> None:
    """Makes `atexit.register` refuse the project's own modules, and warn of packages."""
    vars(atexit)["register"] = _checked


def _pending_finalizer() -> str | None:
    """Returns the name of a function of the project or the kit that `weakref` would run at exit."""
    for entry in list(vars(weakref.finalize)["_registry"].values()):
        function = entry.func
        while isinstance(function, partial):
            function = function.func
        module = getattr(function, "__module__", None) or ""
        # Closing a database connection loses nothing.
        is_kit = module.partition(".")[0] in ("oncue", "wit_world") and ".sql" not in module
        if entry.atexit and (is_kit or module in imports.own):
            return getattr(function, "__qualname__", type(function).__qualname__)
    return None


def _check_finalizers() -> None:
    if _pending_finalizer():
        # The object may be garbage in a reference cycle.
        gc.collect()
        if name := _pending_finalizer():
            raise RuntimeError(
                f"weakref.finalize would call {name} at exit, but a handler never runs exit "
                "functions; call the finalizer before handle returns, or set its atexit to False"
            )


def watch_finalizers() -> None:
    """Refuses pending finalizers now and after each call, if the project's code may create any."""
    # Wrapping `weakref.finalize` would slow every message, because the binding uses it.
    if imports.mentions("finalize"):
        _check_finalizers()
        if _check_finalizers not in unfinished.call_checks:
            unfinished.call_checks.append(_check_finalizers)


def _has_buffering_log_handler() -> bool:
    """Returns whether the exit function of `logging` would have records to flush."""
    if handlers := sys.modules.get("logging.handlers"):
        references = vars(sys.modules["logging"])["_handlerList"]
        return any(isinstance(it(), handlers.BufferingHandler) for it in references)
    return False


def end_build() -> None:
    """Writes the warnings to a file for `build.sh`, because componentize-py hides all output."""
    global is_building
    is_building = False
    buffering = {"logging"} if _has_buffering_log_handler() else set()
    with open(WARNINGS, "w") as file:
        file.writelines(map(_warning, sorted(_packages | buffering)))
        file.writelines(sorted(lookups.warnings))
        file.writelines(sorted(notes))
        for place in imports.uses_of_maxsize():
            file.write(
                f"warning: {place}: sys.maxsize is only 2147483647 in a handler; "
                "use math.inf or 2**63 - 1 if values can be larger\n"
            )
