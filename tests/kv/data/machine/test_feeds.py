"""Feeds as replicated state."""

import lzma
from pathlib import Path

import pytest

from rafter_core.sessions.batch import Batch, with_trailer
from rafter_kv.data.commands.event_scope import as_one_command
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import FINISH, HOLD, TOGETHER, timing
from rafter_kv.data.state.feed_definition import FeedDefinition
from rafter_kv.server.transactions.moves import restoring
from rafter_kv.slot_table import initial_table
from tests.kv.data.machine.kit import Log, apply, read, restored, write


def with_a_pending_change(is_leader=True):
    machine, log = KeyValueMachine(), Log()
    batch = log.batch(b"SET a 1", b"SET s blocked", b"SET a 2")
    definition = FeedDefinition(0, b"s", b"a*", "A", True, 10, 0).pack()
    create = [b"RAFTER.FEEDCREATE", definition, b"7", b"0", b"1", initial_table(1).pack()]
    batch = Batch(1, 1, 1, 1, [create, *batch.commands], None)
    apply(machine, log.entry(1000, batch, is_leader=is_leader))
    return machine, log


def check_delivery(machine, log):
    write(machine, log, 1000, b"DEL s")
    fields = b"event set key a sequence 2 value 2".split()
    assert read(machine, 1000, b"XRANGE s - +") == [[[b"1000-1", fields]]]


def test_writes_in_the_entry_that_creates_a_feed_are_recorded():
    check_delivery(*with_a_pending_change())


def test_followers_and_snapshots_have_the_state_of_the_leader():
    leader, log = with_a_pending_change()
    assert leader.hash() == with_a_pending_change(False)[0].hash() == restored(leader).hash()
    check_delivery(restored(leader), log)


def test_a_stored_snapshot_with_an_outbox_opens():
    machine, sample = KeyValueMachine(), Path(__file__).with_name("feed-level-3.xz")
    machine.recover_from_snapshot([lzma.decompress(sample.read_bytes())])
    check_delivery(machine, with_a_pending_change()[1])


def test_a_key_that_expires_during_a_cross_group_rename_reports_its_value_and_expiration():
    machine, log = with_a_pending_change()
    restore = restoring(b"ab", *read(machine, 1000, b"DUMP a"), 999)
    commands = [[b"DEL", b"s"], *as_one_command([restore], [b"rename_to"])]
    apply(machine, log.entry(1000, Batch(1, 1, 2, 2, commands, None)))
    assert [b" ".join(fields) for _, fields in read(machine, 1000, b"XRANGE s - +")[0][1:]] == [
        b"event rename_to key ab sequence 3 value 2",
        b"event expired key ab sequence 4",
    ]


def with_fields(update, *trailer):
    return update._replace(payload=with_trailer(update.payload, [*trailer]))


@pytest.mark.parametrize(("level", "events"), [(4, [b"incrby"]), (0, [b"expired", b"incrby"])])
def test_from_level_4_on_events_have_the_time_of_their_transaction(level, events):
    machine, log = with_a_pending_change()
    write(machine, log, 1000, b"DEL s", b"SET a 1 PX 10", b"DEL s")
    hold = [[TOGETHER], [HOLD, b"1", b"2", b"0", b"0"], timing(), [b"INCR", b"a"]]
    apply(machine, log.entry(1001, Batch(1, 1, 3, 1, hold)))
    finish = Batch(1, 1, 4, 1, [[TOGETHER], [FINISH, b"1", b"1"], timing(1005)])
    apply(machine, with_fields(log.entry(1020, finish), 1001, [], level))
    assert [fields[1] for _, fields in read(machine, 1020, b"XRANGE s - +")[0]] == events


@pytest.mark.parametrize(
    ("resumed", "skipped", "length"), [([b"s"], 0, 2), ([b"s"], 1, 0), ([], 0, 0)]
)
def test_a_pause_ends_with_its_entry_only_if_all_batches_ran(resumed, skipped, length):
    machine, log = with_a_pending_change()
    apply(machine, with_fields(log.entry(1000, log.batch(b"DEL s")), 1000, [b"s"]))
    log.sequence += skipped
    entry = log.entry(1000, log.batch(b"SET a 3", b"XLEN s"))
    (outcome,) = apply(machine, with_fields(entry, 1000, [b"s"], 4, 0, resumed))
    assert outcome.results[1:] == ([] if skipped else [0])
    assert read(machine, 1000, b"XLEN s") == [length]


def test_a_definition_without_noevict_has_the_format_of_level_4():
    packed = b"\x98\0\xc4\1s\xc4\1*\xa1A\xc2\x09\0\7"
    assert FeedDefinition(0, b"s", maxlen=9, maxbytes=7).pack() == packed


def test_a_definition_without_maxbytes_has_the_format_of_level_3():
    assert FeedDefinition(0, b"s", maxlen=9).pack() == b"\x97\0\xc4\1s\xc4\1*\xa1A\xc2\x09\0"
