"""The commands that recreate the keys read from a file."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, count
from typing import Final, TypeAlias

from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.payload import dump
from rafter_kv.data.rdb.short_keys import WORDS_PER_KEY, ShortKeys
from rafter_kv.data.rdb.values import (
    Value,
)
from rafter_kv.data.types.registry import BY_CLASS
from rafter_kv.slots import slot_of

_Arguments: TypeAlias = list[bytes | str | int]
Command: TypeAlias = Sequence[bytes | str | int]

BATCH_COMMANDS_MAX: Final = 500
BATCH_BYTES_MAX: Final = 1 << 20
_KEY_BYTES_MAX: Final = 64 << 10
"""Servers refuse a longer key by default, except from a script."""
_CALL: Final = b"return redis.pcall(unpack(ARGV))"
_LOAD_WORDS: Final = 2048 * WORDS_PER_KEY
"""Each command costs the server a log entry and a sync, but holds up its group while it runs."""


def key_count(found: Entry | ShortKeys | None) -> int:
    """Return how many keys a reader has yielded at once."""
    return len(found) if isinstance(found, ShortKeys) else int(found is not None)


def named(
    found: Entry | ShortKeys, is_chosen: Callable[[bytes], object]
) -> Entry | ShortKeys | None:
    """Return the keys whose names are chosen; None if there is none."""
    if isinstance(found, ShortKeys):
        return found.named(is_chosen) or None
    return found if is_chosen(found.key) else None


def unexpired(found: Entry | ShortKeys, now_ms: int) -> Entry | ShortKeys | None:
    """Return what has not expired at a time; None if that is nothing."""
    if isinstance(found, ShortKeys):
        return found.unexpired(now_ms) or None
    return found if found.expires_ms is None or found.expires_ms > now_ms else None


def for_key(key: bytes, command: Command) -> Command:
    """Return a command on a key in a form that servers accept, however long the key is."""
    return command if len(key) <= _KEY_BYTES_MAX else [b"EVAL", _CALL, 0, *command]


def whole_key(key: bytes, value: Value, expires_ms: int | None, replace: bool) -> Command:
    """Return one command that creates a key. It fails if the key exists, unless replacing."""
    if isinstance(value, bytes):
        condition: _Arguments = [] if replace else [b"NX"]
        expiry: _Arguments = [] if expires_ms is None else [b"PXAT", expires_ms]
        return [b"SET", key, value, *condition, *expiry]
    options = [b"ABSTTL", b"REPLACE"] if replace else [b"ABSTTL"]
    return [b"RESTORE", key, expires_ms or 0, dump(value), *options]


def loading(keys: ShortKeys, replace: bool) -> list[Command]:
    """Return the commands that create short keys. Their replies have a number for each key."""
    name, words = b"RAFTER.LOAD" if replace else b"RAFTER.LOADNX", keys.words
    return [[name, *words[at : at + _LOAD_WORDS]] for at in range(0, len(words), _LOAD_WORDS)]


def commands_of(key: bytes, parts: Iterator[Value]) -> Iterator[Command]:
    """Yield the commands that build a value of any size in a key that does not exist.

    Execute each once, in this order.
    """
    first = next(parts, None)
    if first is not None:
        yield from BY_CLASS[type(first)].rebuild(key, chain([first], parts))


def batches(commands: Iterable[Command]) -> Iterator[list[Command]]:
    """Divide commands into pipelines of bounded size."""
    batch: list[Command] = []
    size_bytes = 0
    for command in commands:
        batch.append(command)
        size_bytes += sum(len(text) + 16 for text in command if isinstance(text, bytes))
        if len(batch) >= BATCH_COMMANDS_MAX or size_bytes >= BATCH_BYTES_MAX:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def name_beside(key: bytes) -> bytes:
    """Return the deterministic temporary key under which a large value is built.

    It has the slot of `key`, so that it can be renamed.
    """
    slot = slot_of(key)
    names = (b"rafter-cli-import:%d:%b" % (number, key) for number in count())
    return next(name for name in names if slot_of(name) == slot)
