"""Shows native functions to the profiler even when native code calls them, as `partial`, `map` and
`defaultdict` do. The profiler reports only the calls that Python code makes, so during the import
each such function is replaced by a relay that calls it from Python."""

import contextlib
import gc
import operator
import os
import random
import sys
import time
from collections.abc import Collection, Iterator
from datetime import date, datetime
from types import BuiltinFunctionType, ModuleType
from typing import Any


class _Relay:
    """Passes for a native function, because libraries inspect and copy the functions they get."""

    # With `__call__` in a slot, a relay that outlives the import can call its function directly.
    __slots__ = ("__call__", "_function")

    def __init__(self, function: Any) -> None:
        self._function = function
        self.__call__ = lambda *args, **kwargs: function(*args, **kwargs)

    def __getattribute__(self, name: str) -> Any:
        function = object.__getattribute__(self, "_function")
        if name == "__reduce_ex__":
            return lambda _: (operator.getitem, ((function,), 0))
        return function if name == "_function" else getattr(function, name)

    def __eq__(self, other: object) -> bool:
        return bool(self._function == other)

    def __hash__(self) -> int:
        return hash(self._function)

    def __repr__(self) -> str:
        return repr(self._function)


class _Method:
    """Returns a relay wherever a native method would be bound."""

    def __init__(self, method: Any) -> None:
        self._method = method

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        found = self._method.__get__(instance, owner)
        return _Relay(found) if type(found) is BuiltinFunctionType else found


def swap_methods(methods: list[tuple[type, str, Any]]) -> list[tuple[type, str, Any]]:
    """Sets methods of native classes, which refuse `setattr`, and returns the previous ones."""
    previous = [(owner, name, vars(owner)[name]) for owner, name, _ in methods]
    for owner, name, method in methods:
        gc.get_referents(vars(owner))[0][name] = method
    # The interpreter caches the attributes of classes. The first function is new in Python 3.13.
    (vars(sys).get("_clear_internal_caches") or sys._clear_type_cache)()
    return previous


def _remove_relays() -> None:
    for module in list(sys.modules.values()):
        # `vars` would load a lazy module.
        is_module = issubclass(type(module), ModuleType)
        names = object.__getattribute__(module, "__dict__") if is_module else {}
        names.update({name: it._function for name, it in names.items() if type(it) is _Relay})
    for it in gc.get_referrers(_Relay):
        if type(it) is _Relay:
            it.__call__ = it._function


@contextlib.contextmanager
def installed(names: Collection[str]) -> Iterator[None]:
    """Relays the native functions and methods for time and randomness that have these names."""
    for module in (os, random, time):
        for name in vars(module).keys() & names:
            if type(vars(module)[name]) is BuiltinFunctionType:
                vars(module)[name] = _Relay(vars(module)[name])
    methods = [
        (owner, name, _Method(vars(owner)[name]))
        for owner in (date, datetime, *random.Random.__bases__)
        # `datetime.time` and the methods that format a date do not read the clock.
        for name in (vars(owner).keys() & names) - {"time", "ctime", "strftime"}
    ]
    originals = swap_methods(methods)
    try:
        yield
    finally:
        swap_methods(originals)
        _remove_relays()
