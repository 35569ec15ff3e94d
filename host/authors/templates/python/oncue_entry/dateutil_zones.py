"""Gives dateutil the zones that `time_zones.py` keeps in memory. Without files its `gettz` returns
None, which `datetime` takes for local time, and that is UTC."""

import sys
import zoneinfo
from datetime import tzinfo


def install() -> None:
    """Makes `dateutil.tz.gettz` look in `zoneinfo` first."""
    gettz = sys.modules["dateutil.tz"].gettz
    original = gettz.nocache
    keys = zoneinfo.available_timezones()

    def find(name: str | None = None) -> tzinfo | None:
        key = name.removeprefix(":").replace(" ", "_") if isinstance(name, str) else ""
        # If the build found no zones at all, ZoneInfo raises an error that says how to add them.
        if key in keys or (not keys and "/" in key):
            return zoneinfo.ZoneInfo(key)
        found: tzinfo | None = original(name)
        return found

    gettz.nocache = find
