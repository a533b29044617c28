"""Reading a range of a string. Megabytes are copied only when their reply is due."""

from __future__ import annotations

from rafter_core.long_bytes import STRING_CHUNK_BYTES, Assembly
from rafter_kv.costs import BYTES_PER_STEP, INLINE_BUDGET, Incremental
from rafter_kv.data.state.keyspace import Text
from rafter_kv.data.values.long_string import LongString
from rafter_kv.results import LongCommand, Result


def whole_text(value: Text | None) -> Result:
    """Return a string as the result of a read."""
    if value is None or isinstance(value, bytes):
        return value
    return text_between(value, 0, len(value))


def text_between(value: Text, begin: int, end: int) -> Result:
    """Like `part_of`, but return a command result."""
    end = min(end, len(value))
    if isinstance(value, bytes) and end - begin == len(value):
        return value  # compiled code would copy it for a slice
    if end - begin <= INLINE_BUDGET * BYTES_PER_STEP:
        return part_of(value, begin, end)
    text = value.fork() if isinstance(value, LongString) else value
    return LongCommand(_copying(text, begin, end))


def _copying(value: Text, begin: int, end: int) -> Incremental[bytes]:
    assembly = Assembly(end - begin)
    for at in range(begin, end, STRING_CHUNK_BYTES):
        yield from assembly.adding(part_of(value, at, min(at + STRING_CHUNK_BYTES, end)))
    return assembly.whole()


def part_of(value: Text, begin: int, end: int) -> bytes:
    """Return the bytes from `begin` up to `end`, or to the end of the string if it is shorter."""
    return value.part(begin, end) if isinstance(value, LongString) else value[begin:end]
