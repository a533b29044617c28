"""The invalidations that log entries cause."""

import pytest

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data.machine.key_watch import CacheOwners, KeyWatch
from rafter_kv.data.machine.machine import KeyValueMachine
from tests.kv.data.machine.kit import Log, apply


class Owners(CacheOwners):
    def __init__(self) -> None:
        self.is_there = True
        self.told: list[list[bytes] | None] = []

    def are_there(self) -> bool:
        return self.is_there

    def forget(self, keys, writer=b""):
        self.told.append([b"by", writer, *keys] if writer else keys)


@pytest.mark.parametrize("is_leader", [True, False])
def test_every_replica_reports_the_keys_that_an_entry_has_changed(is_leader: bool) -> None:
    machine, owners, log = KeyValueMachine(), Owners(), Log()
    machine.watch_with(KeyWatch(None, owners))
    batch = log.batch(b"SET a 1", b"SET a 2 PX 10", b"INCR b", b"DEL c", b"HSET h f v")
    apply(machine, log.entry(1000, batch, is_leader=is_leader))
    assert owners.told == [[b"a", b"b", b"h"]]
    apply(machine, log.entry(1010, log.batch(b"SET b x", b"FLUSHALL", b"SET c x")))
    assert owners.told[1:] == [None, [b"c"]]
    apply(machine, log.entry(1010, log.batch(b"DEL nothing")))
    owners.is_there = False
    apply(machine, log.entry(1010, log.batch(b"SET a 1")))
    assert len(owners.told) == 3


def test_only_the_changes_after_a_writer_command_and_in_its_batch_are_attributed():
    machine, owners, log = KeyValueMachine(), Owners(), Log()
    machine.watch_with(KeyWatch(None, owners))
    first = log.batch(b"SET a 1", b"RAFTER.WRITER a me", b"SET a 2", b"SET b 2")
    apply(machine, log.entry(1000, first, log.batch(b"SET b 3")))
    assert owners.told == [[b"a"], [b"by", b"me", b"a", b"b"], [b"b"]]


def test_a_key_that_expires_has_changed() -> None:
    machine, owners, log = KeyValueMachine(), Owners(), Log()
    machine.watch_with(KeyWatch(None, owners))
    apply(machine, log.entry(1000, log.batch(b"SET a 1 PX 10")))
    apply(machine, log.entry(1010))
    assert owners.told == [[b"a"], [b"a"]]


def test_a_sliced_entry_reports_its_keys_at_its_end() -> None:
    machine, owners, log = KeyValueMachine(), Owners(), Log()
    machine.watch_with(KeyWatch(None, owners))
    lines = [b"SET %d x" % number for number in range(STEPS_PER_SLICE)]
    for _ in machine.update_incrementally(log.entry(1, log.batch(*lines), is_leader=False)):
        assert not owners.told
    assert owners.told == [[b"%d" % number for number in range(STEPS_PER_SLICE)]]
