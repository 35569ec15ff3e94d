"""Keeps the time zones in memory, since a running handler has no files. `build.sh` runs this to
collect them: from the package `tzdata` if it is required, else from the machine that builds."""

import io
import marshal
import os
import sys
import zoneinfo

FILE = os.path.join(os.path.dirname(os.path.dirname(__file__)), "out", "time-zones")
# The version of `marshal` that every Python since 3.4 reads.
FORMAT = 4


def collect() -> None:
    """Writes all zones to one file; those with several names once."""
    from importlib.util import find_spec
    from pathlib import Path

    if (package := find_spec("tzdata")) and package.origin:
        zoneinfo.reset_tzpath([Path(package.origin).with_name("zoneinfo")])
    zones: dict[str, bytes] = {}
    distinct: dict[bytes, bytes] = {}
    for key in sorted(zoneinfo.available_timezones() - {"localtime"}):
        files = (Path(folder, key) for folder in zoneinfo.TZPATH)
        data = next(file for file in files if file.is_file()).read_bytes()
        zones[key] = distinct.setdefault(data, data)
    Path(FILE).parent.mkdir(exist_ok=True)
    Path(FILE).write_bytes(marshal.dumps(zones, FORMAT))


def canonical(key: str) -> str:
    """Removes the prefix of the two directories in which many systems repeat every zone."""
    return key.partition("/")[2] if key.startswith(("posix/", "right/")) else key


def install() -> None:
    """Makes `zoneinfo` use them."""
    with open(FILE, "rb") as file:
        zones: dict[str, bytes] = marshal.loads(file.read())

    def load(key: str) -> io.BytesIO:
        if canonical(key) not in zones:
            cure = "check its name, or add tzdata to requirements.txt"
            raise zoneinfo.ZoneInfoNotFoundError(f"no time zone {key}; {cure}")
        return io.BytesIO(zones[canonical(key)])

    zoneinfo.reset_tzpath([])
    vars(sys.modules["zoneinfo._common"]).update(load_tzdata=load)
    vars(zoneinfo).update(available_timezones=lambda: set(zones))


if __name__ == "__main__":
    collect()
