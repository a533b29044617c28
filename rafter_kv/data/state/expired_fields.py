"""Removal of expired hash fields: some with each log entry, and those that a write meets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.data.state.key_changes import COMMAND
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.packed_collection import MEMBERS_MAX

if TYPE_CHECKING:
    from rafter_kv.data.state.keyspace import KeySpace
    from rafter_kv.results import Arguments

FIELDS_PER_ENTRY_MAX: Final = 128
"""The fields of one slice: part of the state machine. Below level 4, an entry has one slice."""
_UNPACKED_PER_FIELD: Final = 32
"""Unpacking this many fields of a small hash costs as much as one removal."""
_FIELDS_PER_WRITE: Final = 2


def remove_expired_fields(keyspace: KeySpace, now_ms: int) -> None:
    """Remove one slice, beginning with the hash that has the earliest deadline."""
    index, budget = keyspace.field_deadlines, FIELDS_PER_ENTRY_MAX
    while index is not None and budget > 0:
        number = index.due_bucket(now_ms)
        if number is None:
            return
        key = index.first_key(number)
        fields = keyspace.look_at(key, 0)
        assert fields is not None, "the index holds only existing keys"
        size = len(fields)
        if keyspace.look_at(key, now_ms) is None:
            keyspace.take(key, now_ms)  # removes the whole key
            budget -= 1
        else:
            budget -= _remove_some(keyspace, key, now_ms, budget)
        budget -= min(size, MEMBERS_MAX) // _UNPACKED_PER_FIELD


def _remove_some(keyspace: KeySpace, key: bytes, now_ms: int, count_max: int) -> int:
    """Remove fields unseen by those who repeat commands: a migration's target expires its own."""
    repeating = [observer for observer in keyspace.observers if observer.kinds & COMMAND]
    for observer in repeating:
        keyspace.ignore(observer)
    usage, keyspace.usage = keyspace.usage, None  # not an access
    fields = keyspace.take(key, now_ms)
    keyspace.usage = usage
    assert isinstance(fields, ExpiringHash), "no other value has a deadline in the index"
    count = fields.remove_expired(now_ms, count_max)
    keyspace.changed(key, fields, b"hexpired")
    for observer in repeating:
        keyspace.observe(observer)
    return count


def remove_named_fields(fields: ExpiringHash, names: Arguments, now_ms: int) -> bool:
    """Before a write, remove the expired fields in `names`; return whether any field was removed.

    A few other expired fields go too, so that writes cannot outrun the removal.
    """
    if not fields.remove_expired(now_ms, _FIELDS_PER_WRITE):
        return False
    for name in names:
        if 0 < fields.deadline_ms(name) <= now_ms:
            fields.remove(name)
    return True
