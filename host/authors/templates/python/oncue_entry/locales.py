"""Refuses locales and local time zones. wasi-libc accepts any locale name and any value of `TZ`,
but always applies the rules of the C locale and of UTC."""

import _locale
import os
import sys

_original = _locale.setlocale
_Error: type[Exception] = vars(_locale)["Error"]
_CATEGORIES = {value: name for name, value in vars(_locale).items() if name.startswith("LC_")}
_C_LOCALES = {"c", "posix", "c.utf8", "c.utf-8"}
_UTC = {"", "UTC", "UCT", "GMT", "Universal", "Zulu", "Greenwich"}
# Every message checks this dictionary, which is much cheaper than a lookup in `os.environ`.
_variables: dict[bytes, bytes] = vars(os.environ)["_data"]


def _from_environment(category: int) -> list[str]:
    """Returns the locales that an empty name selects for a category, as POSIX defines them."""
    get = os.environ.get
    return [
        get("LC_ALL") or get(name) or get("LANG") or "C"
        for value, name in _CATEGORIES.items()
        if name != "LC_ALL" and category in (value, _locale.LC_ALL)
    ]


def _setlocale(category: int, locale: str | None = None, /) -> str:
    if isinstance(locale, str):
        # The result of a query for LC_ALL has one name for each category.
        for name in locale.split(";") if locale else _from_environment(category):
            if name.lower() not in _C_LOCALES:
                raise _Error(
                    f"unsupported locale setting {name!r}: a handler has only the locales C and "
                    "C.UTF-8; format and parse with explicit rules"
                )
    return _original(category, locale)


def check_time_zone() -> None:
    """Raises if `TZ` names a zone other than UTC. The native code behind `datetime.now` cannot be
    replaced, so the call that would return a wrong local time cannot raise instead."""
    if b"TZ" not in _variables:
        return
    zone = os.environ["TZ"]
    # A name may end with an offset of zero, as in "UTC0" and "Etc/GMT+0".
    if zone.removeprefix(":").removeprefix("Etc/").rstrip("+-0:") not in _UTC:
        raise RuntimeError(
            f"the environment variable TZ is {zone!r}, but a handler's local time is always UTC; "
            "remove TZ, and pass a zoneinfo.ZoneInfo to the functions of datetime"
        )


def install() -> None:
    """Replaces the function behind `locale.setlocale`, which `calendar` also calls."""
    vars(_locale).update(setlocale=_setlocale)
    if module := sys.modules.get("locale"):
        vars(module).update(_setlocale=_setlocale)
