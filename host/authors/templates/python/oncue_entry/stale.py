"""Discards the build's import of a project that each instance imports again. Installed packages and
the standard library are imported only once, so they would keep the listeners of both imports.

Changes to `logging` are undone, and weakly held listeners are freed. Any other function of the
discarded import fails the message if it is called."""

import gc
import sys
import warnings
from collections.abc import Callable
from functools import partial
from types import FrameType, FunctionType

from . import imports, unfinished

# The functions of `logging` whose effect would add up with that of a second import.
LOGGING_CALLS = {"addHandler", "addFilter", "setLogRecordFactory"}

_undo: list[Callable[[], object]] = []


def note_logging_call(frame: FrameType) -> None:
    """Records how to undo a call of one of `LOGGING_CALLS`, if the project made it."""
    if frame.f_globals.get("__name__") != "logging":
        return
    caller = frame
    while caller.f_back and caller.f_globals.get("__package__") == "logging":
        caller = caller.f_back
    # A package may remember that it has set up its logger, and not do so again.
    if caller.f_globals.get("__name__") not in imports.own:
        return
    given = frame.f_locals
    match frame.f_code.co_name:
        case "addHandler":
            _undo.append(partial(given["self"].removeHandler, given["hdlr"]))
        case "addFilter":
            _undo.append(partial(given["self"].removeFilter, given["filter"]))
        case name:
            _undo.append(partial(frame.f_globals[name], frame.f_globals["_logRecordFactory"]))


def _refuse() -> None:
    code = sys._getframe(1).f_code
    error = RuntimeError(
        f"{code.co_qualname} in {code.co_filename.removeprefix(imports.PROJECT)} was registered "
        "with a library at build time, but the project reads the time, the environment or random "
        "numbers at import, so each instance imports it again; read those within handle"
    )
    # The library may catch the errors of its listeners.
    unfinished.errors.append(error)
    raise error


def _refusing(*args: object, **kwargs: object) -> None:
    # This code runs with the globals of the function that it replaces.
    globals()["__oncue_refuse__"]()


def _ignoring(*args: object, **kwargs: object) -> None:
    pass


def _disable(function: FunctionType) -> None:
    code = function.__code__
    # Caches compare their keys, and `isinstance` consults every subclass of an abstract class.
    if code.co_name.startswith("__") and code.co_name.endswith("__"):
        if code.co_name not in ("__call__", "__del__"):
            return
    function.__globals__["__oncue_refuse__"] = _refuse
    function.__code__ = (_ignoring if code.co_name == "__del__" else _refusing).__code__.replace(
        co_freevars=code.co_freevars,
        co_filename=code.co_filename,
        co_firstlineno=code.co_firstlineno,
        co_name=code.co_name,
        co_qualname=code.co_qualname,
    )
    # A class that stays in a cache keeps its module's globals alive.
    if function.__globals__.get(function.__name__) is function:
        del function.__globals__[function.__name__]


def _disable_functions() -> None:
    files = {code.co_filename for _, code in imports.own.values()}
    with warnings.catch_warnings():
        # Python warns if plain code replaces that of a generator or coroutine.
        warnings.simplefilter("ignore", DeprecationWarning)
        for it in gc.get_objects():
            if type(it) is FunctionType and it.__code__.co_filename in files:
                _disable(it)


def _is_own(instance: object) -> bool:
    return type(instance).__module__ in imports.own


def _reset_standard_library() -> None:
    """Removes instances of the project's classes from the standard library's own state."""
    # Every import would call a finder of the project, such as the one in a copy of six.
    sys.meta_path[:] = [it for it in sys.meta_path if not _is_own(it)]
    for name in ("stdout", "stderr"):
        if _is_own(getattr(sys, name)):
            setattr(sys, name, getattr(sys, f"__{name}__"))
    logging = sys.modules.get("logging")
    if logging is None:
        return
    if logging.getLoggerClass().__module__ in imports.own:
        logging.setLoggerClass(logging.Logger)
    loggers = logging.root.manager.loggerDict
    for name in [name for name, logger in loggers.items() if _is_own(logger)]:
        # The next import creates the logger anew, but a package may still hold this one.
        loggers.pop(name).__class__ = logging.Logger


def discard() -> None:
    """Removes the project's modules from the interpreter. Their code stays in `imports.own`."""
    while _undo:
        _undo.pop()()
    _reset_standard_library()
    gc.unfreeze()
    _disable_functions()
    for name in imports.own:
        sys.modules.pop(name, None)
        # A package that stays, such as a folder without __init__.py, must forget it too.
        parent, _, child = name.rpartition(".")
        if parent in sys.modules:
            vars(sys.modules[parent]).pop(child, None)
    gc.collect()
    # The collection may have called the callbacks of weak references.
    unfinished.errors.clear()
    gc.freeze()
