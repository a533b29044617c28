"""Chunks: how keys travel to the target's log. A chunk is a sequence of msgpack records.

[PUT, database, key, deadline, string or nil]
    Set a key, or with nil remove it.
[PACKED, database, key, deadline, type, members, image]
    Set a key to a small collection.
[PART, type, part], several, and then [BUILT, database, key, deadline]
    Set a key to a large value.
[REPLAY, database, key, time, seed, command, level]
    Repeat a write to a large value. The key has no deadline afterwards. The level is that of the
    source's entry; it is absent below feature level 5.
[DEADLINE, database, key, deadline]
    Give such a key its deadline.
[RECORDS, database, bucket, page]
    Set the keys of a page. From feature level 3 on.
[record, item]
    Group state (`rafter_kv.data.state.kinds`): scripts are 6, function libraries 7, and feeds 9.

From feature level 3 on, `members` is 0, and a PART with a negated type is one of `packed_parts`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgpack

from rafter_core.features import ENTRY_RULES_LEVEL, LARGE_REQUESTS_LEVEL
from rafter_core.sessions.batch import PayloadError
from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data.commands.table import DATA_COMMANDS, OPERATIONS
from rafter_kv.data.state.kinds.registry import BY_RECORD
from rafter_kv.data.state.string_limit import STRING_BYTES_MAX
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.results import (
    CommandError,
    LongResult,
    discard_result,
)

if TYPE_CHECKING:
    from rafter_core.slices import Work
    from rafter_kv.data.state.databases import Databases
    from rafter_kv.data.state.keyspace import KeySpace
    from rafter_kv.data.values.collection import Value
    from rafter_kv.results import Arguments

PUT: Final = 0
PACKED: Final = 1
PART: Final = 2
BUILT: Final = 3
REPLAY: Final = 4
DEADLINE: Final = 5
RECORDS: Final = 8

SET_FIELDS: Final = b"RAFTER.SETFIELDS"
"""key [field value deadline]…, in a REPLAY. The deadline is 0 for none, and empty to remove."""


def import_chunk(databases: Databases, chunk: bytes) -> Work:
    """Apply the records of a chunk incrementally. Raises PayloadError for an unknown one."""
    unpacker = msgpack.Unpacker(max_buffer_size=len(chunk) + 1)
    unpacker.feed(chunk)
    cost = 0
    for each in unpacker:
        record: list[Any] = each
        kind: int = record[0]
        if kind == PART:
            databases.migration.add_part(record[1], record[2])
            cost += 4 * STEPS_PER_SLICE
        elif kind == REPLAY and record[5][0] == SET_FIELDS:
            yield from _set_fields(databases.open(record[1]), record[5])
        elif kind == REPLAY:
            # The source has accepted it, even if this leader has a lower limit, or has yet to
            # learn the level.
            level, string_bytes_max = databases.level, databases.string_bytes_max
            databases.level = _source_level(record, level)
            if level >= LARGE_REQUESTS_LEVEL or databases.level > LARGE_REQUESTS_LEVEL:
                databases.string_bytes_max = STRING_BYTES_MAX
            yield from _replay(databases.open(record[1]), *record[2:6])
            databases.level, databases.string_bytes_max = level, string_bytes_max
        elif kind == RECORDS:
            cost += databases.open(record[1]).import_hidden(record[2], record[3])
        elif kind in (PUT, PACKED, BUILT, DEADLINE):
            _import_key(databases, kind, record)
        elif kind in BY_RECORD:
            BY_RECORD[kind].receive(databases, record[1])
            cost += STEPS_PER_SLICE
        else:
            raise PayloadError(f"a migration holds a record {kind!r}, unknown to this version")
        cost += 1
        if cost >= STEPS_PER_SLICE:
            yield cost
            cost = 0


def _source_level(record: list[Any], level: int) -> int:
    """Return the level whose rules apply to a REPLAY, in an entry of `level`."""
    if len(record) > 6:
        return int(record[6])
    command: Arguments = record[5]
    return min(max(level, DATA_COMMANDS[command[0]].needed_level(command)), ENTRY_RULES_LEVEL)


def _import_key(databases: Databases, kind: int, record: list[Any]) -> None:
    keyspace, key, deadline_ms = databases.open(record[1]), record[2], record[3]
    value: Value
    if kind == PACKED:
        keyspace.put(key, PackedCollection(record[4], record[6]))
    elif kind == BUILT:
        value, parts = databases.migration.take_value()
        keyspace.put(key, value)
        databases.lazy_free([*parts])
    elif kind == PUT and record[4] is None:
        keyspace.remove(key)
    elif kind == PUT:
        keyspace.put(key, record[4])
    elif keyspace.look_at(key, 0) is None:
        return  # a hash whose fields have all expired here
    if deadline_ms is not None:
        keyspace.set_deadline(key, deadline_ms)


def _replay(keyspace: KeySpace, key: bytes, now_ms: int, seed: int, command: Arguments) -> Work:
    keyspace.seed = seed
    try:
        result = OPERATIONS[command[0]](keyspace, command, now_ms)
    except CommandError:  # as at the source
        result = None
    if isinstance(result, LongResult):
        yield from discard_result(result)
    keyspace.seed = None
    keyspace.clear_deadline(key)
    yield len(command)


def _set_fields(keyspace: KeySpace, command: Arguments) -> Work:
    fields = keyspace.take(command[1], 0) or ExpiringHash()
    assert isinstance(fields, ExpiringHash), "a value that changes its type is sent whole"
    for at in range(2, len(command), 3):
        name, text, deadline = command[at : at + 3]
        yield fields.table.change_cost
        if not deadline:
            fields.remove(name)
            continue
        fields.put(name, text)
        if deadline == b"0":
            fields.persist(name)
        else:
            fields.set_deadline(name, int(deadline))
    keyspace.changed(command[1], fields, b"")
