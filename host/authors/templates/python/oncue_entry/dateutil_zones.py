"""Gives dateutil the zones that `time_zones.py` keeps in memory. Without files its `gettz` returns
None, which `datetime` takes for local time, and that is UTC."""

import importlib
import io
import struct
import sys
import time
import zoneinfo
from datetime import tzinfo
from typing import Any

from .time_zones import canonical

_files: Any = importlib.import_module("zoneinfo._common")
_rules: Any = importlib.import_module("zoneinfo._zoneinfo")

# The range of timestamps in version 1 of the TZif format, and its last whole year.
_FIRST, _LAST, _LAST_YEAR = -(2**31), 2**31 - 1, 2037

# A local time type: the UTC offset in seconds, the daylight saving flag and the abbreviation.
_Type = tuple[int, int, str]


def _transitions(data: bytes) -> tuple[_Type, list[tuple[int, _Type]]]:
    """Returns a zone's first type and its transitions, including those that its footer implies."""
    indexes, times, offsets, flags, names, footer = _files.load_data(io.BytesIO(data))
    types: list[_Type] = list(zip(offsets, flags, names, strict=True))
    transitions = [(at, types[index]) for at, index in zip(times, indexes, strict=True)]
    if footer and b"," in footer:
        rule = _rules._parse_tz_str(footer.decode())
        standard = (int(rule.std.utcoff.total_seconds()), 0, rule.std.tzname)
        daylight = (int(rule.dst.utcoff.total_seconds()), 1, rule.dst.tzname)
        last = times[-1] if times else 0
        for year in range(time.gmtime(last).tm_year, _LAST_YEAR + 1):
            start, end = rule.transitions(year)
            changes = [(start - standard[0], daylight), (end - daylight[0], standard)]
            transitions += sorted(change for change in changes if change[0] > last)
    return types[0], transitions


def _as_version_1(data: bytes) -> bytes:
    """Fills the version 1 block of a TZif file. The slim format leaves that block empty, and
    dateutil 2 reads nothing else."""
    if int.from_bytes(data[32:36], "big"):  # The block's number of transitions.
        return data
    first, transitions = _transitions(data)
    # Of the transitions before the range, the latest gives the type at its start.
    in_range = {max(at, _FIRST): kind for at, kind in transitions if at <= _LAST}
    # zic ends a fat file with a transition that changes nothing if the footer quotes a name.
    if in_range and b"<" in data.rsplit(b"\n", 2)[1]:
        in_range[_LAST] = in_range[max(in_range)]
    types = list(dict.fromkeys([first, *in_range.values()]))
    records = names = b""
    for offset, flag, name in types:
        records += struct.pack(">lbb", offset, flag, len(names))
        names += name.encode() + b"\0"
    header = struct.pack(">4s28x3l", b"TZif", len(in_range), len(types), len(names))
    times = struct.pack(f">{len(in_range)}l", *in_range)
    return header + times + bytes(map(types.index, in_range.values())) + records + names


def install() -> None:
    """Makes `dateutil.tz.gettz` look in memory first."""
    tz = sys.modules["dateutil.tz"]
    original = tz.gettz.nocache
    keys = zoneinfo.available_timezones()
    reads_footer = "dateutil.tz._tzfile" in sys.modules

    def read(key: str) -> Any:
        file, path = _files.load_tzdata(key), f"/usr/share/zoneinfo/{key}"
        if reads_footer:
            return tz.tzfile(file, path, key=key)
        return tz.tzfile(io.BytesIO(_as_version_1(file.read())), path)

    def find(name: str | None = None) -> tzinfo | None:
        key = name.removeprefix(":").replace(" ", "_") if isinstance(name, str) else ""
        if key.startswith("/"):
            key = key.rpartition("/zoneinfo/")[2]
        # If the build found no zones at all, `read` raises an error that says how to add them.
        is_zone = canonical(key) in keys or (not keys and "/" in key)
        found: tzinfo | None = read(key) if is_zone else original(name)
        return found

    tz.gettz.nocache = find
