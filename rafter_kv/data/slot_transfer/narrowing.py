"""Rewrites a multi-key command's effect on one key as a single-key command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.data.command_spec import Routing, Trait
from rafter_kv.data.commands.table import names_with
from rafter_kv.data.slot_transfer.chunks import SET_FIELDS
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.long_string import LongString

if TYPE_CHECKING:
    from rafter_kv.data.command_spec import CommandSpec
    from rafter_kv.data.values.collection import Collection
    from rafter_kv.results import Arguments

_POPS: Final = names_with(Trait.MULTI_POP)
_FIELD_BYTES: Final = 128
_FIELDS_BYTES_MAX: Final = 1 << 20
_DIVISIBLE: Final = _POPS | names_with(Trait.LIST_MOVE | Trait.STREAM_READ) | {b"SMOVE"}


def narrowed(
    spec: CommandSpec, command: Arguments, key: bytes, value: Collection, is_changed: bool
) -> Arguments | None:
    """Return a command that repeats an in-place change of `value` at `key`.

    It is empty if there is nothing to repeat, and None if no command can. Deadlines are ignored.
    """
    name, keys = spec.name, spec.keys(command)
    if not spec.is_write or key not in keys:
        return None
    if spec.group == "hash" and isinstance(value, ExpiringHash):
        return _present_fields(key, value, command[2:])
    if isinstance(value, LongString) and not is_changed and spec.group != "generic":
        return None  # the target could accept what was too long here
    if spec.routing is Routing.KEY:
        return () if spec.group == "generic" else command
    if name not in _DIVISIBLE:
        return None
    if keys.count(key) == len(keys):
        return command
    if not is_changed:
        return ()
    if name in _POPS:
        positions = {*spec.key_positions(command)}
        return [key if at in positions else word for at, word in enumerate(command)]
    if name == b"SMOVE":
        return [b"SREM" if key == keys[0] else b"SADD", key, command[3]]
    if name == b"XREADGROUP":
        ids = [text for each, text in zip(keys, command[-len(keys) :], strict=True) if each == key]
        return [*command[: -2 * len(keys)], *[key] * len(ids), *ids]
    assert isinstance(value, ListValue), "it was changed by a list move"
    return _half_of_move(command, key, value)


def _present_fields(key: bytes, value: ExpiringHash, names: Arguments) -> Arguments | None:
    """Return the outcome of a write, since its fields may have expired at the target by now.

    An argument that is mistaken for a field is harmless.
    """
    command, size_bytes = [SET_FIELDS, key], 0
    for name in names:
        text = value.get(name)
        command += (name, text or b"", b"" if text is None else b"%d" % value.deadline_ms(name))
        size_bytes += len(text or b"") + _FIELD_BYTES
        if size_bytes > _FIELDS_BYTES_MAX:
            return None
    return command


def _half_of_move(command: Arguments, key: bytes, value: ListValue) -> Arguments:
    taken, added = command[3:5] if command[0].endswith(b"MOVE") else (b"RIGHT", b"LEFT")
    if key == command[1]:
        return [b"LPOP" if taken.upper() == b"LEFT" else b"RPOP", key]
    if added.upper() == b"LEFT":
        return [b"LPUSH", key, value.get(0)]
    return [b"RPUSH", key, value.get(len(value) - 1)]
