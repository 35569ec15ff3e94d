"""A component starts from a snapshot, taken at build time after `app.py` has been imported. A
random number, a time or an environment variable in it would be the same for every message. So
generators are seeded again in each instance, and if the project's own modules ask for such a value
while they are imported, each instance imports them anew."""

import importlib
import os
import random
import sys
import weakref
from importlib.machinery import PathFinder
from types import FrameType
from typing import Any

from . import imports

# Functions of the interpreter whose answer differs from one instance to the next.
CLOCKS = {"time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns"}
VARYING = CLOCKS | {"urandom", "datetime.now", "datetime.utcnow", "datetime.today", "date.today"}

SEED = random.Random.seed.__code__
READS_ENVIRONMENT = (type(os.environ).__getitem__.__code__, type(os.environ).__iter__.__code__)


def _asked_by_project(frame: FrameType | None) -> bool:
    """Whether the innermost module that is being imported is one of the project's, or none is."""
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    return frame is None or frame.f_globals.get("__name__") in imports.own


class Snapshot:
    """The handler: made at build time, and made fit for an instance at its first call."""

    def __init__(self, class_name: str) -> None:
        self._class_name = class_name
        self._generators = weakref.WeakSet([vars(random)["_inst"]])
        self._varies = False
        self._is_started = False
        sys.meta_path.insert(sys.meta_path.index(PathFinder), imports.Finder())
        sys.setprofile(self._observe)
        try:
            self._handler = self._make()
            imports.import_late_modules()
        finally:
            sys.setprofile(None)

    def _make(self) -> Any:
        return getattr(importlib.import_module("app"), self._class_name)()

    def _observe(self, frame: FrameType, event: str, called: Any) -> None:
        if event == "call" and frame.f_code is SEED:
            # A seed of the author's own is meant to repeat.
            if frame.f_locals["a"] is None:
                self._generators.add(frame.f_locals["self"])
            else:
                self._generators.discard(frame.f_locals["self"])
            return
        if event == "c_call":
            is_draw = called.__name__ in ("random", "getrandbits")
            varies = (
                called.__self__ in self._generators if is_draw else called.__qualname__ in VARYING
            )
        else:
            varies = event == "call" and frame.f_code in READS_ENVIRONMENT
        if varies and _asked_by_project(frame):
            self._varies = True

    def handler(self) -> Any:
        """The handler for this instance."""
        if not self._is_started:
            self._is_started = True
            for generator in self._generators:
                generator.seed()
            if self._varies:
                self._import_anew()
        return self._handler

    def _import_anew(self) -> None:
        for name in imports.own:
            sys.modules.pop(name, None)
            # A package that stays, such as a folder without __init__.py, must forget it too.
            parent, _, child = name.rpartition(".")
            if parent in sys.modules:
                vars(sys.modules[parent]).pop(child, None)
        try:
            self._handler = self._make()
        except OSError as error:
            raise RuntimeError(
                "the project reads the time, the environment or random numbers at import, so it is "
                f"imported in each instance, where this fails: {error}; read those within handle"
            ) from error
