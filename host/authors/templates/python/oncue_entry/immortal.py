"""Makes the objects in the snapshot immortal (PEP 683). The interpreter then never writes their
reference counts, so an instance changes fewer pages, which the host must restore after it.

Python has no function for this. `record` therefore lists the objects' addresses during the build,
and `build.sh` runs this file to set their reference counts in the finished component."""

import gc
import os
import struct
import sys
import weakref
from collections.abc import Iterator
from types import CodeType, FunctionType, ModuleType

FILE = os.path.join(os.path.dirname(os.path.dirname(__file__)), "out", "immortal")
# An object's address, and the address of its type.
ENTRY = struct.Struct("<II")
# In 32-bit CPython 3.14, an object starts with its reference count and its type.
HEADER = struct.Struct("<II")
VERSION = (3, 14)
MIN_IMMORTAL, IMMORTAL = 1 << 30, 5 << 28
PLAIN = set(map(id, (str, tuple, dict, FunctionType, CodeType, list, int, ModuleType)))
BASES_OF, VARIABLES_OF = vars(type)["__mro__"].__get__, vars(type)["__dict__"].__get__
# The ids of sections in a component and in a core module, and the opcode of a segment's offset.
CORE_MODULE, COMPONENT, DATA, I32_CONST = 1, 4, 11, 0x41

# Keeps the recorded objects, and so their addresses, until the snapshot is taken.
_kept: list[object] = []


def _referents(item: object) -> list[object]:
    """Also returns what the garbage collector skips, because it cannot be part of a cycle."""
    found = gc.get_referents(item)
    if type(item) is CodeType:
        found += (item.co_consts, item.co_names, item.co_name, item.co_qualname)
    elif type(item) is dict:
        found += item
    return found


def _reachable() -> Iterator[object]:
    # One bit for each address. A set would permanently grow the memory of every instance.
    seen = bytearray()
    for root in gc.get_objects():
        pending = [root]
        while pending:
            item = pending.pop()
            index, bit = id(item) >> 6, 1 << (id(item) >> 3 & 7)
            if index >= len(seen):
                seen += bytes(index + 1 - len(seen))
            if not seen[index] & bit and item is not _kept:
                seen[index] |= bit
                pending += _referents(item)
                yield item


def _must_die(item: object) -> bool:
    """Returns whether a program could notice that the object is never freed."""
    kind = type(item)
    # Comparing or hashing a class, or looking up its attributes, could run its metaclass's code.
    if id(kind) in PLAIN or issubclass(kind, type):
        return False
    has_finalizer = any("__del__" in VARIABLES_OF(it) for it in BASES_OF(kind))
    return has_finalizer or weakref.getweakrefcount(item) > 0


def record() -> None:
    """Lists the objects that exist now. With an unknown interpreter, the list is empty."""
    entries = bytearray()
    if sys.version_info[:2] == VERSION and sys.maxsize < 1 << 32:
        for item in _reachable():
            if sys.getrefcount(item) < MIN_IMMORTAL and not _must_die(item):
                _kept.append(item)
                entries += ENTRY.pack(id(item), id(type(item)))
    with open(FILE, "wb") as file:
        file.write(entries)


def _number(binary: bytearray, at: int) -> tuple[int, int]:
    """Returns a non-negative LEB128 number and the position after it."""
    value = shift = 0
    while True:
        value |= (binary[at] & 0x7F) << shift
        at, shift = at + 1, shift + 7
        if binary[at - 1] < 0x80:
            return value, at


def _segments(binary: bytearray, start: int, end: int) -> Iterator[tuple[int, int, int]]:
    """Yields the address, the position and the size of each data segment at a constant address."""
    is_component = binary[start + 6] == 1
    at = start + 8
    while at < end:
        section, (size, at) = binary[at], _number(binary, at + 1)
        if is_component and section in (CORE_MODULE, COMPONENT):
            yield from _segments(binary, at, at + size)
        elif not is_component and section == DATA:
            count, position = _number(binary, at)
            while count and binary[position : position + 2] == bytes([0, I32_CONST]):
                address, position = _number(binary, position + 2)
                length, position = _number(binary, position + 1)
                yield address, position, length
                count, position = count - 1, position + length
        at += size


def apply(component: str) -> None:
    """Sets the reference counts. An object whose header is not as recorded stays mortal."""
    with open(FILE, "rb") as file:
        entries = sorted(ENTRY.iter_unpack(file.read()), reverse=True)
    os.remove(FILE)
    with open(component, "rb") as file:
        binary = bytearray(file.read())
    for start, position, length in sorted(_segments(binary, 0, len(binary))):
        while entries and entries[-1][0] + HEADER.size <= start + length:
            address, kind = entries.pop()
            if address >= start:
                count, found = HEADER.unpack_from(binary, position + address - start)
                if found == kind and 0 < count < MIN_IMMORTAL:
                    HEADER.pack_into(binary, position + address - start, IMMORTAL, kind)
    with open(component, "wb") as output:
        output.write(binary)


if __name__ == "__main__":
    apply(sys.argv[1])
