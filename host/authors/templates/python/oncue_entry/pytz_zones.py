"""Keeps the zone files of pytz in memory, since a running handler has no files. pytz cannot use
those of `time_zones.py`, because it misreads the compact format that they may have."""

import io
import os
import sys


def install() -> None:
    """Reads the files, and makes pytz open the copies."""
    pytz = vars(sys.modules["pytz"])
    root = os.path.join(os.path.dirname(pytz["__file__"]), "zoneinfo")
    files: dict[str, bytes] = {}
    distinct: dict[bytes, bytes] = {}
    for folder, _, names in os.walk(root):
        for path in (os.path.join(folder, name) for name in names):
            with open(path, "rb") as file:
                data = file.read()
            files[os.path.relpath(path, root)] = distinct.setdefault(data, data)

    def open_resource(name: str) -> io.BytesIO:
        if name not in files:
            raise FileNotFoundError(f"pytz has no file {name}")
        return io.BytesIO(files[name])

    pytz.update(open_resource=open_resource)
