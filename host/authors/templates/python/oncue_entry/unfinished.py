"""Work that a handler began and Python would drop with a warning at most."""

import warnings
from collections.abc import Callable
from types import CoroutineType

# What went wrong in this call where nobody could catch it.
errors: list[BaseException] = []
# Called when the handler has returned; they add to `errors`.
checks: list[Callable[[], None]] = []


def _never_awaited(coroutine: CoroutineType) -> None:
    name = coroutine.__qualname__
    errors.append(RuntimeError(f"{name}() was never awaited, so its work is not done; await it"))


class Watch:
    """Around one call of the handler: raises the first such error, if nothing else was raised."""

    def __enter__(self) -> None:
        # The interpreter calls this whatever the filters of warnings say.
        vars(warnings)["_warn_unawaited_coroutine"] = _never_awaited

    def __exit__(self, raised: type[BaseException] | None, *_: object) -> None:
        if raised is not None:
            return
        for check in checks:
            check()
        if errors:
            raise errors[0]
