"""A component starts from a snapshot, taken at build time after `app.py` has been imported. A
random number, a time or an environment variable in it would be the same for every message. So
generators are seeded again in each instance, and if the project's own modules ask for such a value
while they are imported, `preload` makes a snapshot without them and each instance imports them. To
installed packages an instance looks like a forked process: it has a process id of its own."""

import _io
import _random
import contextlib
import gc
import importlib
import os
import posix
import random
import sys
import weakref
from collections.abc import Iterator
from datetime import date
from importlib.machinery import PathFinder
from types import CodeType, FrameType
from typing import Any

from . import exits, files, imports, lookups, preload, relays, unsupported
from .import_order import LOAD, STABLE, ImportOrder, is_untested

# Functions of the interpreter whose answer differs from one instance to the next.
CLOCKS = {"time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns"}
CLOCKS |= {"clock_gettime", "clock_gettime_ns", "strftime", "gmtime", "localtime", "ctime"}
CLOCKS |= {"asctime"}
# Class methods of `date`, `datetime` and their subclasses that read the clock.
DATE_CLOCKS = {"now", "utcnow", "today"}

SHARED_GENERATOR = vars(random)["_inst"]
SEED = random.Random.seed.__code__
READS_ENVIRONMENT = (type(os.environ).__getitem__.__code__, type(os.environ).__iter__.__code__)
SETS_VARIABLE = type(os.environ).__setitem__.__code__
URANDOM = os.urandom
# The flag of a function's code. Importing it from `inspect` would enlarge every component.
CO_OPTIMIZED = 1
# The unqualified names of the native functions whose results vary.
VARYING = {"random", "getrandbits", "urandom"} | CLOCKS | DATE_CLOCKS
# The native methods through which a generator is copied, pickled or restored.
STATE_METHODS = {"getstate", "setstate"}
# The native functions that read a file or folder, and those that only read its metadata.
FILE_READS = {"open", "open_code", "listdir", "scandir"}
FILE_LOOKUPS = {"stat", "lstat", "access"}
FILE_CALL = files._Switch.__call__.__code__
# These modules search every folder of `sys.path` for modules or installed packages.
SEARCHES = ("importlib.metadata", "importlib_metadata", imports.__name__, unsupported.__name__)
# The unqualified names of all functions that `Snapshot._observe` looks for.
OBSERVED = {"seed", "_getpid", "__getitem__", "__setitem__", "__iter__", "_read_all_variables"}
OBSERVED |= VARYING | STATE_METHODS | FILE_READS | FILE_LOOKUPS


def _read_all_variables() -> None:
    """Does nothing. The profiler takes a call for a read of the whole environment."""


@contextlib.contextmanager
def _watching_environment() -> Iterator[None]:
    """Reports every other access to the dictionary behind `os.environ`, as by `len` or a copy."""
    variables = vars(posix).pop("environ")

    def of_mapping(mapping: object, name: str) -> Any:
        if name in ("_data", "__dict__", "__getstate__", "__reduce__", "__reduce_ex__"):
            if sys._getframe(1).f_code not in (*READS_ENVIRONMENT, SETS_VARIABLE):
                _read_all_variables()
        return object.__getattribute__(mapping, name)

    def of_module(name: str) -> Any:
        if name != "environ":
            raise AttributeError(f"module 'posix' has no attribute {name!r}")
        _read_all_variables()
        return variables

    type(os.environ).__getattribute__ = of_mapping
    posix.__getattr__ = of_module
    try:
        yield
    finally:
        del type(os.environ).__getattribute__, posix.__getattr__
        posix.environ = variables


def _import_frame(frame: FrameType | None) -> FrameType | None:
    """Returns the top-level frame of the innermost module that is being imported. Code that `exec`
    runs is also named `<module>`, so only the frame that the import system started counts."""
    found = None
    while frame is not None:
        if frame.f_code.co_name == "<module>":
            found = frame
            if frame.f_globals.get("__name__") in imports.own:
                return found
        elif found and frame.f_code is LOAD:
            return found
        elif frame.f_code is Snapshot._make.__code__:
            break
        frame = frame.f_back
    return None


def _importing(frame: FrameType | None) -> str:
    """Returns the innermost module that is being imported, or `app` while its handler is made."""
    found = _import_frame(frame)
    return "app" if found is None else found.f_globals.get("__name__", "")


def _is_clock(called: Any) -> bool:
    if called.__name__ in DATE_CLOCKS:
        return isinstance(called.__self__, type) and issubclass(called.__self__, date)
    return called.__qualname__ in CLOCKS


def _is_literal(value: object, frame: FrameType | None) -> bool:
    """Returns whether `value` may be written in the code that runs in the innermost import."""
    # Python 3.14 keeps small integers out of a code object's constants.
    if isinstance(value, int) and 0 <= value < 256:
        return True
    while frame is not None:
        if any(it is value for it in frame.f_code.co_consts):
            return True
        frame = None if frame.f_code.co_name == "<module>" else frame.f_back
    return False


def _scanned_prefixes(frame: FrameType | None, package: str) -> set[str]:
    """Returns the likely prefixes of the variables that a scan of the environment looks for: the
    package's name, and the upper-case names in the code that makes the scan."""
    values: list[object] = [package.upper()]
    while frame is not None:
        values += (*frame.f_code.co_consts, *frame.f_locals.values())
        frame = None if frame.f_code.co_name == "<module>" else frame.f_back
    for value in values:
        if type(value) is CodeType:
            values += value.co_consts
    names = (it for it in values if type(it) is str and it.isidentifier() and it.isupper())
    return {f"{it.rstrip('_')}_" for it in names}


def _has_getpid_function(code: CodeType) -> bool:
    nested = [it for it in code.co_consts if isinstance(it, CodeType)]
    return any("getpid" in it.co_names or _has_getpid_function(it) for it in nested)


def _may_detect_fork(caller: FrameType | None) -> bool:
    """Returns whether the caller of `os.getpid` may compare the result with a later one."""
    if caller is None or caller.f_globals.get("__name__") == "logging":
        return False
    # The body of a module or class runs only once, so a function must make the later call.
    return bool(caller.f_code.co_flags & CO_OPTIMIZED) or _has_getpid_function(caller.f_code)


def _file_user(frame: FrameType | None, target: Any, function: str) -> FrameType | None:
    """Returns the frame on whose behalf a file of the project was used, if any. It is in the
    project, or is the top-level frame of a library."""
    if isinstance(target, int):
        return None
    path = os.fsdecode(target or ".")
    if not lookups.is_project_file(path, is_lookup=function in FILE_LOOKUPS):
        return None
    last = _import_frame(frame)
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if module in imports.own:
            return frame
        # `realpath` needs no files.
        if frame.f_code.co_name == "realpath" or str(module).startswith(SEARCHES):
            break
        # `inspect` and `warnings` read source files through `linecache`, but work without them.
        if module == "linecache" and path.endswith(".py"):
            break
        # An instance can list and look up the files for a library, but not read them.
        if frame is last:
            return frame if function.startswith("open") else None
        frame = frame.f_back
    return None


def _frozen_packages() -> Any:
    return imports.variables_of(sys.modules["app"]).get("ONCUE_FROZEN_PACKAGES", ())


class Snapshot:
    """The handlers: made at build time, and made fit for an instance at its first call."""

    def __init__(self) -> None:
        self._handlers: dict[str, Any] = {}
        self._generators = weakref.WeakSet([SHARED_GENERATOR])
        self._unseeded: list[random.Random] = []
        # The hashes of the states that were read from unseeded generators.
        self._states: set[int] = set()
        self._plan = preload.read_plan()
        self._order = None if self._plan else ImportOrder()
        self._varies = self._plan is not None and self._plan.varies
        self._is_started = False
        # Where the project opens a file at import.
        self._opens: str | None = None
        # The library modules that read a file of the project at import.
        self._readers: set[str] = set()
        # Installed packages that draw random numbers at import, and those that look out for a fork.
        self._drawing: set[str] = set()
        self._fork_aware: set[str] = set()
        self._reading_clock: set[str] = set()
        # The variables that installed packages read at import: the package, and the value it got.
        self._variables: dict[str, tuple[str, str | None]] = {}
        # The prefixes that installed packages may have searched the environment for, and by whom.
        self._prefixes: dict[str, str] = {}
        # The variables that installed packages set at import. An instance starts without them.
        self._defaults: dict[str, str] = {}
        self._pid = 1
        vars(os).update(getpid=self._getpid)
        exits.install()
        imports.INITIAL_PATH[:] = sys.path
        sys.meta_path.insert(sys.meta_path.index(PathFinder), imports.Finder())
        imports.INITIAL_FINDERS[:] = sys.meta_path

    def add(self, class_name: str) -> None:
        """Makes the handler of a class in `app.py`, or prepares for an instance to make it."""
        sys.setprofile(self._observe)
        try:
            with relays.installed(VARYING), _watching_environment():
                self._handlers[class_name] = None
                if not (self._plan and self._varies):
                    self._make(class_name)
                if self._plan:
                    preload.run(self._plan)
                elif self._order:
                    self._check()
                    self._try_late_imports(self._order)
            exits.watch_finalizers()
        except Exception as error:
            unsupported.add_notes(error, imports.place_of(error), self._varies and not self._plan)
            raise
        finally:
            sys.setprofile(None)
        if self._order and self._needs_another_pass(self._order):
            imports.keep_skipped_imports()
        # componentize-py itself seeds the generator behind the functions of `random`.
        self._unseeded = [it for it in self._generators if it is not SHARED_GENERATOR]
        # Neither the collector nor the search for unfinished work need look at what exists so far.
        gc.freeze()

    def _needs_another_pass(self, order: ImportOrder) -> bool:
        return self._varies or order.is_tainted or bool(order.left)

    def _getpid(self) -> int:
        self._pid = self._pid or 2 + int.from_bytes(os.urandom(3))
        return self._pid

    def _try_late_imports(self, order: ImportOrder) -> None:
        """Finds the imports in functions that are left to the instance. What those imports read
        does not reach the snapshot, because this pass is discarded if there are any, or if
        trying them ran untested code or read a value that varies."""
        accepted = _frozen_packages()
        for package in () if self._varies else self._reading_clock.difference(STABLE, accepted):
            exits.notes.add(
                f"note: {package} reads the clock at import, so it keeps the time of the build; "
                "if that matters, import it only inside the handler\n"
            )
        varies, opens, self._opens = self._varies, self._opens, None
        preload.try_late_imports(order, varies)
        if user := self._opens or min(self._readers & order.deferred, default=None):
            raise RuntimeError(
                f"{user} opens a file of the project at import, but is imported in each instance, "
                "which has no files; import it first in app.py, and read the time, the "
                "environment and random numbers only within handle"
            )
        order.is_tainted |= self._varies
        self._varies, self._opens = varies, opens
        self._drawing &= STABLE
        self._check()

    def _check(self) -> None:
        """Fails the build for what would go wrong in every instance."""
        if self._varies and self._opens:
            raise RuntimeError(
                f"{self._opens} opens a file at import, but the project also reads the time, the "
                "environment or random numbers at import, so it is imported in each instance, "
                "which has no files; read those within handle"
            )
        accepted = _frozen_packages()
        if frozen := sorted(self._drawing.difference(self._fork_aware, accepted)):
            raise RuntimeError(
                f"the packages {frozen} draw random numbers at import, which would be the same in "
                "every instance. Copy them beside app.py to have them imported in each, or, if no "
                f"id or key depends on them, write ONCUE_FROZEN_PACKAGES = {frozen} in app.py"
            )

    def _make(self, class_name: str) -> None:
        app = importlib.import_module("app")
        if not hasattr(app, class_name):
            raise RuntimeError(f"app.py has no handler; use @oncue.handler or a class {class_name}")
        self._handlers[class_name] = getattr(app, class_name)()

    def _observe(self, frame: FrameType, event: str, called: Any) -> None:
        # This runs for every call in every import, so most events must be dismissed quickly.
        if event == "return":
            if frame.f_code is LOAD and self._order:
                self._order.note_return()
            return
        if event == "call" and self._order:
            self._order.note_call(frame)
        elif event == "call" and imports.refused is not None and not self._varies:
            # The project has run, so preloading a library may call its hooks. That defers it.
            if is_untested(frame, is_in_library=True):
                imports.refused.append(frame.f_code.co_name)
        if (frame.f_code.co_name if called is None else called.__name__) not in OBSERVED:
            return
        if event == "call" and frame.f_code is SEED:
            self._note_seed(frame)
        elif event == "call" and frame.f_code is Snapshot._getpid.__code__:
            self._note(frame, self._fork_aware if _may_detect_fork(frame.f_back) else None)
        elif event == "call" and frame.f_code in READS_ENVIRONMENT:
            self._note_variable(frame)
        elif event == "call" and frame.f_code is _read_all_variables.__code__:
            self._note_variable(frame)
        elif event == "call" and frame.f_code is SETS_VARIABLE:
            self._note_assignment(frame)
        elif event == "c_call" and self._is_draw(called):
            self._note(frame, self._drawing)
        elif event == "c_call" and _is_clock(called):
            self._note(frame, self._reading_clock)
            if self._order:
                self._order.note_clock()
        elif event == "c_return" and called.__name__ in STATE_METHODS:
            self._note_state(frame, called)
        elif event == "c_return":
            self._note_file(frame, called)

    def _note_file(self, frame: FrameType, called: Any) -> None:
        """Notes a native call that succeeded, if it used a file that an instance does not have."""
        name = called.__name__
        user = None
        if frame.f_code is FILE_CALL:
            user = _file_user(frame, frame.f_locals["target"], name)
        elif called is _io.open_code:
            # The profiler gets no arguments. Loaders name theirs `path`, and `runpy` uses `fname`.
            names = frame.f_locals if frame.f_code.co_flags & CO_OPTIMIZED else {}
            user = _file_user(frame, names.get("path", names.get("fname", imports.PROJECT)), name)
        if not user and called is _io.open:
            while frame.f_back and frame.f_globals.get("__package__") in ("pathlib", __package__):
                frame = frame.f_back
            user = frame if frame.f_globals.get("__name__") in imports.own else None
        if user and (module := user.f_globals["__name__"]) in imports.own:
            self._opens = f"line {user.f_lineno} of {module}"
        elif user:
            self._readers.add(module)

    def _is_for_project(self, frame: FrameType) -> bool:
        """Returns whether the project's code makes this call, even if a library runs that code."""
        module = _importing(frame)
        if module in self._readers and lookups.runs_loaded_code(frame, _import_frame(frame)):
            self._opens = f"the module {module}"
            return True
        return module in imports.own

    def _is_draw(self, called: Any) -> bool:
        if called.__name__ in ("random", "getrandbits"):
            return called.__self__ in self._generators
        return called is URANDOM

    def _note(self, frame: FrameType, packages: set[str] | None = None) -> None:
        """Notes who asked for a value that varies: the project, or one more of `packages`."""
        package = _importing(frame).partition(".")[0]
        if self._is_for_project(frame):
            self._varies = True
        elif packages is not None and package not in sys.stdlib_module_names:
            packages.add(package)

    def _note_seed(self, frame: FrameType) -> None:
        generator, seed = frame.f_locals["self"], frame.f_locals["a"]
        package = _importing(frame).partition(".")[0]
        if seed is None or (package in self._reading_clock and not _is_literal(seed, frame)):
            self._generators.add(generator)
            return
        # An explicit seed is meant to repeat, but componentize-py reseeds the shared generator.
        self._generators.discard(generator)
        if generator is SHARED_GENERATOR:
            self._note(frame)

    def _note_state(self, frame: FrameType, called: Any) -> None:
        """Notes that a generator's state was read or set. A restored generator counts as unseeded
        only if its state came from an unseeded generator."""
        generator = getattr(called, "__self__", None)
        if not isinstance(generator, random.Random):
            return
        state = hash(_random.Random.getstate(generator))
        if called.__name__ == "getstate":
            if generator in self._generators:
                # The caller may keep the state, which determines all later numbers.
                self._states.add(state)
                self._note(frame, self._drawing)
        elif state in self._states:
            self._generators.add(generator)
            self._note(frame, self._drawing)
        else:
            self._generators.discard(generator)
            self._note(frame)

    def _note_assignment(self, frame: FrameType) -> None:
        if _importing(frame) in imports.own:
            self._varies = True
            if self._order:
                self._order.note_assignment(os.fsdecode(frame.f_locals["key"]))
        elif frame.f_locals["self"] is os.environ:
            self._defaults[frame.f_locals["key"]] = frame.f_locals["value"]

    def _note_variable(self, frame: FrameType) -> None:
        packages: set[str] = set()
        self._note(frame, packages)
        name = frame.f_locals.get("key") if frame.f_code.co_name == "__getitem__" else None
        name = os.fsdecode(name) if isinstance(name, bytes) else name
        if self._order:
            self._order.note_variable(name)
        for package in packages - {"oncue", "oncue_entry"}:
            if isinstance(name, str):
                self._variables.setdefault(name, (package, os.environ.get(name)))
            else:
                self._prefixes |= dict.fromkeys(_scanned_prefixes(frame, package), package)

    def _warn_of_missed_variables(self) -> None:
        # This is not an error, because the package may read the variable again when it is used.
        for name in os.environ:
            scanners = (it for key, it in self._prefixes.items() if f"{name}_".startswith(key))
            package, value = self._variables.get(name) or (next(scanners, ""), None)
            if package and os.environ[name] not in (value, self._defaults.get(name)):
                print(
                    f"warning: the package {package} read {name} when the build imported it, so "
                    "it may ignore the value that is set now; configure the package in your code",
                    file=sys.stderr,
                )

    def end_build(self) -> None:
        """Ends the pass with an error if the project has run but each instance must import it."""
        order, self._order = self._order, None
        if self._plan:
            preload.write_warnings(self._plan)
            self._plan = None
        elif order and self._needs_another_pass(order):
            preload.end_first_pass(order, self._varies)

    @contextlib.contextmanager
    def replaced(self, class_name: str, handler: object) -> Iterator[None]:
        """Substitutes a handler at build time, without starting an instance."""
        real = self._handlers[class_name]
        self._handlers[class_name], self._is_started = handler, True
        try:
            yield
        finally:
            self._handlers[class_name], self._is_started = real, False

    def handler(self, class_name: str) -> Any:
        """The handler for this instance."""
        if not self._is_started:
            self._is_started = True
            # A new one is drawn when it is first asked for.
            self._pid = 0
            for generator in self._unseeded:
                generator.seed()
            for name, value in self._defaults.items():
                os.environ.setdefault(name, value)
            if self._varies:
                self._import_project()
            if self._variables or self._prefixes:
                self._warn_of_missed_variables()
        return self._handlers[class_name]

    def _import_project(self) -> None:
        try:
            for class_name in self._handlers:
                self._make(class_name)
        except OSError as error:
            raise RuntimeError(
                "the project reads the time, the environment or random numbers at import, so it is "
                f"imported in each instance, where this fails: {error}; read those within handle"
            ) from error
