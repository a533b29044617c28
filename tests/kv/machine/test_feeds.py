"""Feeds as replicated state."""

import lzma
from pathlib import Path

from rafter_core.sessions.batch import Batch
from rafter_kv.data_commands.event_scope import as_one_command
from rafter_kv.machine.machine import KeyValueMachine
from rafter_kv.slot_table import initial_table
from rafter_kv.state.feed_definition import FeedDefinition
from rafter_kv.transactions.moves import restoring
from tests.kv.machine.test_machine import Log, apply, read, restored, write


def with_a_pending_change(is_leader=True):
    machine, log = KeyValueMachine(), Log()
    machine.feature_level = lambda: 3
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
