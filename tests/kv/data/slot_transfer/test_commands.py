from typing import Any

import pytest

from rafter_kv.data.machine.key_watch import CacheOwners, KeyEvents, KeyWatch
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import WATCH
from rafter_kv.data.slot_transfer import commands
from rafter_kv.data.slot_transfer.commands import ADOPT, COPY, HANDOVER, IMPORT, LAST_ATTEMPT, SWEEP
from rafter_kv.slots import slot_of
from tests.kv.data.slot_transfer.kit import HALF, Group, Move

KEYS = {b"k%d" % number for number in range(2000)}
MOVING = {key for key in KEYS if slot_of(key) in HALF}


def copied() -> Move:
    move = Move(HALF)
    move.source.run(*[[b"SET", key, b"v", b"EX", b"9"] for key in KEYS])
    move.begin()
    move.round()
    return move


def shown(group: Group) -> set[bytes]:
    """Return the keys of a group, on which all commands and a backup must agree."""
    keys, scanned, cursor = set(group.run("KEYS *")), [], b""
    while cursor != b"0":
        cursor, page = group.run([b"SCAN", cursor or b"0", b"COUNT", b"100"])
        scanned += page
    assert sorted(scanned) == sorted(keys)
    assert all({*group.run("RANDOMKEY")[1:]} <= keys for _ in range(20))
    restored = KeyValueMachine()
    restored.recover_from_snapshot(group.machine.save_snapshot(group.machine.prepare_image()))
    assert group.run("DBSIZE") == restored.databases.first.key_count == len(keys)
    group.restart_follower()
    return keys


@pytest.mark.slow
def test_each_key_is_visible_in_one_group_before_and_after_the_handover() -> None:
    move = copied()
    assert (shown(move.source), shown(move.target)) == (KEYS, set())
    move.hand_over()
    assert (shown(move.source), shown(move.target)) == (KEYS - MOVING, MOVING)


@pytest.mark.slow
def test_an_ended_migration_leaves_nothing_and_cannot_begin_again() -> None:
    move = copied()
    move.end()
    assert (shown(move.source), move.target.machine.used_bytes) == (KEYS, 0)
    assert move.target.migrate(SWEEP, attempt=9) == commands.ENDED


@pytest.mark.slow
def test_a_later_attempt_shuts_out_an_earlier_one() -> None:
    move = copied()
    move.target.migrate(SWEEP, attempt=2)
    move.target.migrate(IMPORT, move.table.mask_of(2), attempt=2)
    assert move.send() == move.target.migrate(SWEEP) == commands.SUPERSEDED


@pytest.mark.slow
def test_nothing_is_swept_while_a_handover_is_prepared() -> None:
    move = copied()
    move.target.run("RAFTER.HOLD 5 2 0 0", [HANDOVER, b"1", b"1", b"2", move.table.pack()])
    assert move.target.migrate(SWEEP, attempt=LAST_ATTEMPT) == commands.UNDECIDED
    move.target.run("RAFTER.DECIDE 5 1")
    assert shown(move.target) == MOVING


@pytest.mark.slow
@pytest.mark.parametrize("command", ["FLUSHALL", "FLUSHDB", "SWAPDB 0 1"])
def test_a_copy_does_not_go_on_after_its_database_was_flushed_or_swapped(command: str) -> None:
    move = copied()
    move.target.run("@5 FLUSHDB")
    assert move.send() == []
    move.target.run(command)
    assert move.send() == commands.DISTURBED
    move.end()
    assert move.target.stored() == {}


@pytest.mark.slow
def test_a_chunk_after_a_missing_one_is_refused() -> None:
    assert copied().target.migrate(COPY, 7, 0, b"") == commands.DISTURBED


@pytest.mark.slow
def test_a_key_that_expired_at_the_source_stays_expired_under_a_slower_clock() -> None:
    move = copied()
    move.source.now_ms += 9000
    move.hand_over()
    assert move.target.run("KEYS *") == []


def test_moved_keys_cause_no_events_but_invalidate_caches_and_watches() -> None:
    heard: list[object] = []

    class Owners(CacheOwners):
        def are_there(self) -> bool:
            return True

        def forget(self, keys, writer=b""):
            heard.append(keys)

    move = Move(HALF)
    moved, kept = min(MOVING), min(KEYS - MOVING)
    move.source.run([b"MSET", moved, b"1", kept, b"1"])
    tokens: Any = move.source.machine.lookup(([[WATCH, moved, kept]], 0))[0]
    for group in (move.source, move.target):
        events = KeyEvents("KEA", lambda *message: heard.append(message))
        group.machine.watch_with(KeyWatch(events, Owners()))
    move.begin()
    move.finish()
    assert heard == [None, None]
    assert not move.source.machine.are_unchanged([b"0", moved, tokens[0]], 0)
    assert move.source.machine.are_unchanged([b"0", kept, tokens[1]], 0)


@pytest.mark.slow
def test_a_forced_table_keeps_hidden_keys_of_its_slots_and_drops_all_others() -> None:
    move = copied()
    for number, group, keys in [(1, move.source, KEYS - MOVING), (2, move.target, MOVING)]:
        group.migrate(ADOPT, number, move.table.pack(), attempt=LAST_ATTEMPT)
        assert shown(group) == {key for _, key in group.stored()} == keys
