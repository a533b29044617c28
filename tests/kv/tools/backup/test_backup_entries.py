"""What is in images: for an import, and counted."""

from __future__ import annotations

import pytest

from rafter_kv.data.commands.plain_values import plain_value
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.values import (
    HashData,
    ListData,
    SetData,
    SortedSetData,
    StreamData,
    Value,
)
from rafter_kv.data.state.databases import Databases
from rafter_kv.tools.backup.backup_entries import Fingerprint, SnapshotCounts, snapshot_content
from rafter_kv.tools.backup.backup_file import GroupSnapshot
from rafter_kv.tools.backup.blocks import BackupError
from tests.kv.data.state.kit import run, stored_values
from tests.kv.tools.backup.backups import LINES, LONG, filled, image


def joined(parts: list[Value]) -> Value:
    """Return what the parts of a value add up to."""
    first, *others = parts
    for part in others:
        match first, part:
            case ListData(all_), ListData(more):
                all_ += more
            case SetData(all_), SetData(more):
                all_ += more
            case HashData(fields), HashData(more_fields):
                fields.update(more_fields)
            case SortedSetData(scores), SortedSetData(more_scores):
                scores.update(more_scores)
            case StreamData(), StreamData():
                part.entries = first.entries + part.entries
                first = part
            case _:
                raise AssertionError("parts of different types")
    return first


@pytest.mark.slow
def test_keys_have_chunked_values_and_wall_clock_deadlines() -> None:
    databases = filled()
    expected = {
        (number, key): plain_value(value)
        for number, keyspace in databases.numbered()
        for key, value in stored_values(keyspace).items()
    }
    found: dict[tuple[int, bytes], Value] = {}
    counts: list[int] = []
    for entry in snapshot_content(image(databases), ahead_ms=1000):
        if not isinstance(entry, Entry):
            continue
        parts = [entry.value, *entry.more]
        counts.append(len(parts))
        found[entry.database, entry.key] = joined(parts)
        assert entry.expires_ms == (4000 if entry.key == b"hash" else None)
    assert found == expected
    assert max(counts) > 1, "large ones have several parts"


@pytest.mark.slow
def test_unread_chunks_are_skipped() -> None:
    entries = [entry for entry in snapshot_content(image(filled()), 0) if isinstance(entry, Entry)]
    assert len(entries) == 12


@pytest.mark.slow
def test_scripts_and_functions_come_as_the_commands_that_load_them() -> None:
    commands = [each for each in snapshot_content(image(filled()), 0) if isinstance(each, list)]
    assert commands == [
        [(b"SCRIPT", b"LOAD", b"return 1")],
        [(b"FUNCTION", b"LOAD", b"REPLACE", b"#!lua name=lib")],
    ]


@pytest.mark.slow
def test_images_are_counted_by_database_and_type() -> None:
    counts = SnapshotCounts()
    counts.take(image(filled()))
    counts.take(image(filled()))
    assert counts.keys == 24
    assert counts.by_database == {0: 12, 3: 12}
    assert counts.by_type == dict.fromkeys(("string", "list", "set", "hash", "zset", "stream"), 4)
    assert (counts.state["scripts"], counts.state["libraries"]) == ({b"return 1"}, {b"lib"})


def test_an_image_that_is_not_whole_is_refused() -> None:
    machine = KeyValueMachine()
    chunks = b"".join(machine.save_snapshot(machine.prepare_image()))
    with pytest.raises(BackupError, match="the snapshot data of a group cannot be read"):
        SnapshotCounts().take([chunks[:-1]])
    with pytest.raises(BackupError, match="the snapshot data of a group cannot be read"):
        list(snapshot_content([chunks[:-1]], 0))


@pytest.mark.slow
def test_packed_data_yields_the_same_entries_and_counts() -> None:
    databases = filled()
    run(databases.first, b"HSET medium field " + LONG * 50)
    run(databases.first, b"HSET expiring field value")
    run(databases.first, b"HEXPIRE expiring 100 FIELDS 1 field")
    unpacked = image(databases)
    while databases.first.rest():
        pass
    found = []
    for chunks in (image(databases), unpacked):
        counts = SnapshotCounts()
        counts.take(chunks)
        entries = {
            (entry.database, entry.key): (entry.expires_ms, joined([entry.value, *entry.more]))
            for entry in snapshot_content(chunks, 1000)
            if isinstance(entry, Entry)
        }
        found.append((entries, counts.by_type, counts.by_database))
    assert found[0] == found[1]


FAR = b"4000000000000"


def fingerprint(*groups: tuple[bytes, ...], at_ms: int = 0) -> Fingerprint:
    images = []
    for lines in groups:
        databases = Databases()
        for line in lines:
            run(databases.first, line)
        images.append(GroupSnapshot(1, 0, iter(image(databases))))
    return Fingerprint().read(images, at_ms, {(0, b"skipped")})


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        b"SET string b", b"RENAME string other", b"DEL set", b"SET more 1",
        b"LMOVE list list LEFT RIGHT",
        b"SADD set c", b"HSET hash a 2 b 1", b"ZADD sorted 2 a", b"XDEL stream 1-1",
        b"XREADGROUP GROUP group me STREAMS stream >", b"PEXPIREAT set " + FAR,
        b"HPEXPIREAT hash %b FIELDS 1 a" % FAR,
    ],
)  # fmt: skip
def test_each_change_is_a_difference(change: bytes) -> None:
    assert len([*fingerprint(LINES).differences(fingerprint((*LINES, change)))]) == 1


def test_groups_order_and_what_expires_meanwhile_make_no_difference() -> None:
    expiring = (
        b"SET short 1 PXAT " + FAR, b"HSET hash c 3", b"HPEXPIREAT hash %b FIELDS 1 c" % FAR,
        b"HSET brief c 3", b"HPEXPIREAT brief %b FIELDS 1 c" % FAR, b"SET skipped 1",
    )  # fmt: skip
    source = fingerprint((*LINES, *expiring), at_ms=int(FAR))
    assert (source.keys_read, source.keys) == (9, 6)
    assert not [*source.differences(fingerprint(LINES[3:], (b"SADD set b", *LINES[:3])))]
