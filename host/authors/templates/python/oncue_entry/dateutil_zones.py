"""Gives dateutil the zones that `time_zones.py` keeps in memory. Without files its `gettz` returns
None, which `datetime` takes for local time, and that is UTC."""

import sys
import zoneinfo
from datetime import datetime, timedelta, tzinfo


class _Zone(zoneinfo.ZoneInfo):
    """Gives a time that a clock change skips the offset after the change, as dateutil 2 does."""

    def _resolve(self, time: datetime | None) -> datetime | None:
        if time is None:
            return None
        later = time.replace(fold=1)
        before, after = super().utcoffset(time), super().utcoffset(later)
        return later if before is not None and after is not None and before < after else time

    def utcoffset(self, time: datetime | None, /) -> timedelta | None:
        return super().utcoffset(self._resolve(time))

    def dst(self, time: datetime | None, /) -> timedelta | None:
        return super().dst(self._resolve(time))

    def tzname(self, time: datetime | None, /) -> str | None:
        return super().tzname(self._resolve(time))


def install() -> None:
    """Makes `dateutil.tz.gettz` look in `zoneinfo` first."""
    gettz = sys.modules["dateutil.tz"].gettz
    original = gettz.nocache
    keys = zoneinfo.available_timezones()
    # The versions that have this module treat skipped times as `zoneinfo` does.
    zone = zoneinfo.ZoneInfo if "dateutil.tz._tzfile" in sys.modules else _Zone

    def find(name: str | None = None) -> tzinfo | None:
        key = name.removeprefix(":").replace(" ", "_") if isinstance(name, str) else ""
        if key.startswith("/"):
            key = key.rpartition("/zoneinfo/")[2]
        # If the build found no zones at all, ZoneInfo raises an error that says how to add them.
        if key in keys or (not keys and "/" in key):
            return zone(key)
        found: tzinfo | None = original(name)
        return found

    gettz.nocache = find
