"""Removes expired hash fields from memory: some with each log entry, and those that a write meets.

A field can have a *deadline* of its own (HEXPIRE). From then on it is *expired*, and commands do
not see it, whether or not it is still stored (`commands/hash_access.py`). So removal can take its
time. That is necessary, because a million fields may expire in the same millisecond, and the group
serves nobody while it applies an entry.

Fields are removed in two ways:

1. `remove_expired_fields` runs before the commands of an entry, and removes one *slice*: as much as
   a budget of `FIELDS_PER_ENTRY_MAX` pays for. The leader writes into the entry how many slices it
   may take. `KeySpace.field_deadlines`, the *index*, has the earliest deadline of each hash, so no
   hash is searched.
2. `remove_named_fields` runs before a write to a hash. It removes the expired fields that the write
   names, so the command itself needs no checks: HSETNX finds such a field absent, and HINCRBY
   starts from 0.

Invariants:

- All replicas remove the same fields at the same entry. The time comes from the log, and the budget
  counts fields, never seconds. A change to a constant here would make replicas differ.
- A hash whose fields have all expired is removed as a key, in one step.
- Removal by slices does not count as a use of the key, so it does not protect a hash from eviction.

Example: the hash `h` has one field without a deadline, and 300 that expire at the same time. From
that time on, HLEN returns 1. Three slices remove 128, 128 and 44 fields, and each emits one
`hexpired` event. If `HSETNX h f7 x` comes after the first slice, it removes the next two expired
fields, and `f7` if that is still stored. Then it sets `f7`, without a deadline.

docs/internals/time.md describes the time of a group, and how the leader paces the removal.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import CHANGES_PER_PAGE
from rafter_kv.data.state.key_changes import COMMAND
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.packed_collection import MEMBERS_MAX

if TYPE_CHECKING:
    from rafter_kv.data.state.keyspace import KeySpace
    from rafter_kv.results import Arguments

FIELDS_PER_ENTRY_MAX: Final = 128
"""The budget of one slice, in removed fields. Below feature level 4, an entry has one slice."""
_UNPACKED_PER_FIELD: Final = 32
"""A small hash is stored packed, and must be unpacked before a field can be removed. So each hash
also costs one unit of the budget for this many of its fields, up to the size of a packed hash."""
_FIELDS_PER_WRITE: Final = 2
"""How many expired fields a write removes besides those that it names."""


def remove_expired_fields(keyspace: KeySpace, now_ms: int) -> None:
    """Remove one slice of the fields that have expired by `now_ms`.

    It begins with the hash that has the earliest deadline.
    """
    index, budget = keyspace.field_deadlines, FIELDS_PER_ENTRY_MAX
    while index is not None and budget > 0:
        number = index.due_bucket(now_ms)
        if number is None:
            return
        key = index.first_key(number)
        fields = keyspace.look_at(key, 0)  # at time 0, nothing has expired
        assert fields is not None, "the index holds only existing keys"
        size = len(fields)
        if keyspace.look_at(key, now_ms) is None:
            keyspace.take(key, now_ms)  # no field is left, so this removes the key
            budget -= 1
        else:
            budget -= _remove_some(keyspace, key, now_ms, budget)
        budget -= min(size, MEMBERS_MAX) // _UNPACKED_PER_FIELD


def _remove_some(keyspace: KeySpace, key: bytes, now_ms: int, count_max: int) -> int:
    """Remove up to `count_max` expired fields of a hash that has others, and return how many.

    A slot migration must not notice this. It observes the commands that change a large hash, and
    repeats them at the target. A change without a command would make it send the whole hash again.
    That is needless, because the target has the deadlines and removes these fields itself. So the
    observers of commands are detached meanwhile; all others, such as WATCH, see the change.
    """
    repeating = [observer for observer in keyspace.observers if observer.kinds & COMMAND]
    for observer in repeating:
        keyspace.ignore(observer)
    usage, keyspace.usage = keyspace.usage, None  # not a use that eviction should count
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
    _remove_if_expired(fields, names, now_ms)
    return True


def removing_named_fields(fields: ExpiringHash, names: Arguments, now_ms: int) -> Incremental[bool]:
    """Like `remove_named_fields`, for many names."""
    if not remove_named_fields(fields, (), now_ms):
        return False
    for at in range(0, len(names), CHANGES_PER_PAGE):
        _remove_if_expired(fields, names[at : at + CHANGES_PER_PAGE], now_ms)
        yield STEPS_PER_SLICE
    return True


def _remove_if_expired(fields: ExpiringHash, names: Arguments, now_ms: int) -> None:
    for name in names:
        if 0 < fields.deadline_ms(name) <= now_ms:
            fields.remove(name)
