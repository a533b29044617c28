"""Strings of megabytes are copied in slices: into blocks for a change, and out for their use."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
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
    if isinstance(value, bytes) and end - begin == len(value):
        return value  # compiled code would copy it for a slice
    if end - begin <= AT_ONCE_BYTES_MAX:
        return part_of(value, begin, end)
    text = value.fork() if isinstance(value, LongString) else value
    return LongCommand(_copying(text, begin, end))


def _copying(value: Text, begin: int, end: int) -> Generator[int, None, bytes]:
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


def joining_first(operation: Operation, keys_of: Callable[[Arguments], list[bytes]]) -> Operation:
    """Wrap an operation so that the chunked strings of its keys are joined first."""

    def execute(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
        if keyspace.divided_count:
            keys = keys_of(arguments)
            if any(isinstance(keyspace.look_at(key, now_ms), LongString) for key in keys):
                return after_joining(keys, operation, keyspace, arguments, now_ms)
        return operation(keyspace, arguments, now_ms)

    return execute


def after_joining(
    keys: Sequence[bytes],
    operation: Operation,
    keyspace: KeySpace,
    arguments: Arguments,
    now_ms: int,
) -> Result:
    """Put those strings of keys that are in blocks into one piece each; then run a command."""
    joining = _join(keyspace, keys, now_ms)
    return LongCommand(execute_after(joining, operation, keyspace, arguments, now_ms))


def _join(keyspace: KeySpace, keys: Sequence[bytes], now_ms: int) -> Iterator[int]:
    for key in keys:
        value = keyspace.look_at(key, now_ms)
        if isinstance(value, LongString):
            keyspace.renew(key, (yield from _copying(value, 0, len(value))))


def write_part(
    keyspace: KeySpace, key: bytes, value: Text | None, begin: int, patch: bytes, event: bytes
) -> Result:
    """Do as `KeySpace.write_part`, in slices if the patch is long."""
    if len(patch) <= AT_ONCE_BYTES_MAX:
        return keyspace.write_part(key, value, begin, patch, event)
    return LongCommand(_write_part(keyspace, key, value, begin, patch, event))


def _write_part(
    keyspace: KeySpace, key: bytes, value: Text | None, begin: int, patch: bytes, event: bytes
) -> Generator[int, None, Result]:
    text = value.fork() if isinstance(value, LongString) else LongString(value or b"")
    yield from _write(text, begin, patch)
    keyspace.replace(key, text, event)
    return len(text)


def _write(text: LongString, begin: int, patch: bytes) -> Generator[int, None, None]:
    for at in range(0, len(patch), PIECE_BYTES):
        text.write(begin + at, patch[at : at + PIECE_BYTES])
        yield STEPS_PER_TURN
