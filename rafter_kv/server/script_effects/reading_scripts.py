"""Finds the scripts that cannot write. They run as reads, without an entry in the log.

A script reaches commands only through `redis.call` and `redis.pcall`, and it reaches these only
through the few globals in `_USES`. So it cannot write if each use of those globals is a call with
the literal name of a read, or is another member of `redis`. A word in a comment or a string counts
as a use too, which errs on the safe side.
"""

from __future__ import annotations

import re
from typing import Final

from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.lua_runtime.program import Program

_SOURCE_BYTES_MAX: Final = 32 << 10
"""A longer source is not searched, since that cannot pause."""
_USES: Final = re.compile(
    rb"""\b(?:_G|load|loadstring)\b
       | \b(?:redis|server)\b (?=\s*\.\s*(\w+) (?:\s*\(\s*(['"])(\w+)\2\s*[,)])? |)""",
    re.VERBOSE,
)
_READS: Final = frozenset(
    name
    for name, spec in DATA_COMMANDS.items()
    if spec.plan.is_for_scripts and spec.plan.is_read_only
    and not (spec.is_write or spec.plan.is_of_search)
    and name != b"SORT_RO"  # it may convert a sorted set, which is logged
)  # fmt: skip


def only_reads(program: Program) -> bool:
    """Return whether a script does the same under EVALSHA_RO as under EVALSHA."""
    if program.flags is not None and b"no-writes" not in program.flags:
        return False
    if len(program.source) > _SOURCE_BYTES_MAX:
        return False
    for use in _USES.finditer(program.source):
        member, _, name = use.groups(b"")
        if not member or (member in (b"call", b"pcall") and name.upper() not in _READS):
            return False
    return True
