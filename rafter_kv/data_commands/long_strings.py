"""Strings of megabytes are copied in slices: into blocks for a change, and out for a read."""

from __future__ import annotations

from collections.abc import Generator
from typing import Final

from rafter_core.long_bytes import PIECE_BYTES, Assembly
from rafter_core.slices import STEPS_PER_TURN
from rafter_kv.command_spec import Operation
from rafter_kv.data_commands.long_commands import execute_after
from rafter_kv.results import Arguments, LongCommand, Result
from rafter_kv.state.keyspace import KeySpace, Text
from rafter_kv.values.long_string import LongString

AT_ONCE_BYTES_MAX: Final = 1 << 20


def whole_text(value: Text | None) -> Result:
    """Return a string as the result of a read."""
    if value is None or isinstance(value, bytes):
        return value
    return text_between(value, 0, len(value))


def text_between(value: Text, begin: int, end: int) -> Result:
    """Return what `part_of` does as the result of a read."""
    end = min(end, len(value))
    if end - begin <= AT_ONCE_BYTES_MAX or (isinstance(value, bytes) and end - begin == len(value)):
        return part_of(value, begin, end)
    text = value.fork() if isinstance(value, LongString) else value
    return LongCommand(_copying(text, begin, end))


def _copying(value: Text, begin: int, end: int) -> Generator[int, None, Result]:
    assembly = Assembly(end - begin)
    for at in range(begin, end, PIECE_BYTES):
        yield from assembly.adding(part_of(value, at, min(at + PIECE_BYTES, end)))
    return assembly.whole()


def part_of(value: Text, begin: int, end: int) -> bytes:
    """Return the bytes from `begin` up to `end`, or to the end of the string if it is shorter."""
    return value.part(begin, end) if isinstance(value, LongString) else value[begin:end]


def is_undivided(value: Text | None) -> bool:
    """Tell whether the first change of a part of a string would take long."""
    return isinstance(value, bytes) and len(value) > AT_ONCE_BYTES_MAX


def after_dividing(
    operation: Operation, keyspace: KeySpace, arguments: Arguments, now_ms: int
) -> Result:
    """Put the string of the first key, which `is_undivided`, into blocks; then run a command."""
    dividing = _divide(keyspace, arguments[1], now_ms)
    return LongCommand(execute_after(dividing, operation, keyspace, arguments, now_ms))


def _divide(keyspace: KeySpace, key: bytes, now_ms: int) -> Generator[int, None, None]:
    text = LongString()
    yield from _write(text, 0, keyspace.take_string(key, now_ms) or b"")
    keyspace.renew(key, text)


def write_part(
    keyspace: KeySpace, key: bytes, value: Text | None, begin: int, patch: bytes
) -> Result:
    """Do as `KeySpace.write_part`, in slices if the patch is long."""
    if len(patch) <= AT_ONCE_BYTES_MAX:
        return keyspace.write_part(key, value, begin, patch)
    return LongCommand(_write_part(keyspace, key, value, begin, patch))


def _write_part(
    keyspace: KeySpace, key: bytes, value: Text | None, begin: int, patch: bytes
) -> Generator[int, None, Result]:
    text = value.fork() if isinstance(value, LongString) else LongString(value or b"")
    yield from _write(text, begin, patch)
    keyspace.replace(key, text)
    return len(text)


def _write(text: LongString, begin: int, patch: bytes) -> Generator[int, None, None]:
    for at in range(0, len(patch), PIECE_BYTES):
        text.write(begin + at, patch[at : at + PIECE_BYTES])
        yield STEPS_PER_TURN
