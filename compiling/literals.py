"""Keeps a module's C code unchanged when another module gains a literal or a temporary.

mypyc stores all literals in one table, `CPyStatics`, and inlines their indexes, so one new string
changes nearly every file. Here each file uses symbols instead, which the linker resolves.
"""

from __future__ import annotations

import re
import struct
from typing import NamedTuple

TABLE = "CPyStatics"
_PLACE = re.compile(rf"\b{TABLE}\[(\d+)\]")
_LAST_INCLUDE = re.compile(r"\A(?:#include .*\n)+")
_TEMPORARY = re.compile(r"__(?:tmp|LL)\d+\b")
_POINTER_BYTES = struct.calcsize("P")


class Named(NamedTuple):
    """The C of one file, and the lines of a linker script that tell where its literals are."""

    text: str
    script: str


def name_literals(text: str, prefix: str) -> Named:
    """Put names that begin with `prefix` for the places in the table, in order of their use."""
    names: dict[str, str] = {}

    def name(match: re.Match[str]) -> str:
        return names.setdefault(match[1], f"{prefix}_literal_{len(names)}")

    text = _PLACE.sub(name, text)
    hidden = '__attribute__((visibility("hidden")))'
    declarations = "".join(f"extern {hidden} PyObject *{name};\n" for name in names.values())
    begin = _LAST_INCLUDE.match(text)
    position = 0 if begin is None else begin.end()
    script = "".join(
        f"HIDDEN({name} = {TABLE} + {_POINTER_BYTES * int(place)});\n"
        for place, name in names.items()
    )
    return Named(text[:position] + declarations + text[position:], script)


def renumbered(text: str) -> str:
    """Return a file with its temporaries and labels numbered from 0, for use in a cache key."""
    names: dict[str, str] = {}
    return _TEMPORARY.sub(lambda found: names.setdefault(found[0], f"__tmp{len(names)}"), text)


def without_size(header: str) -> str:
    """Return a header without the size of the table."""
    return _PLACE.sub(f"{TABLE}[]", header)
