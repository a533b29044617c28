"""Transactions and long reads see a group's state only between entries."""

import pytest

from rafter_core import InvariantError
from rafter_core.slices import Work
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.server.script_effects.fiber import Fiber
from rafterd.kv_service.leader.workspaces import EntryGate
from tests.daemon.interleaved_bench import InterleavedBench
from tests.kv.server.script_effects.kit import Loop

MEMBERS = " ".join(map(str, range(100)))


def within_entry() -> InterleavedBench:
    """Return a leader that has executed the first of three increments."""
    bench = InterleavedBench()
    bench.send("write", [TOGETHER], *["INCR k"] * 3)
    bench.turn()
    bench.acknowledge()
    assert bench.machine.is_mid_entry
    return bench


@pytest.mark.parametrize("read", ["SRANDMEMBER samples", "HRANDFIELD fields 2"])
def test_random_reads_of_a_paused_transaction_do_not_affect_random_writes(read: str) -> None:
    bench = InterleavedBench()
    bench.send("fill", f"SADD tickets {MEMBERS}", "SADD samples 1 2", f"HSET fields {MEMBERS}")
    bench.settle()
    bench.open(7, b"samples", b"fields")
    bench.begin_paused_call(7, b"samples", *[read] * 20)
    for _ in range(3):
        bench.step()
    bench.send("pop", [TOGETHER], *["SPOP tickets"] * 20)
    assert set(bench.settle()) == {"call", "pop"}
    bench.check_follower()


def test_a_transaction_proceeds_between_long_entries_that_follow_each_other() -> None:
    bench = InterleavedBench()
    bench.open(7, b"own")
    for number in range(5):
        bench.send(f"write {number}", *["INCR k"] * 3)
        bench.turn()
    bench.acknowledge()
    bench.begin_call(7, "INCR own")
    assert [*bench.settle()][:3] == ["write 0", "write 1", "call"]  # it pauses once


def test_a_fiber_of_a_slower_scheduler_gets_its_turn_before_the_next_entry() -> None:
    bench, other, found = within_entry(), Loop(), []
    bench.send("next", *["INCR k"] * 30)
    fiber = Fiber(other.slices, EntryGate(bench.replica, bench.machine))
    fiber.start(lambda: found.extend(bench.machine.lookup(([[b"GET", b"k"]], 0))))
    for _ in range(12):
        bench.step()
    other.run()
    assert found == [b"3"]
    assert bench.settle() == {"write": 3, "next": 33}


def test_a_long_read_waits_for_the_end_of_an_entry() -> None:
    bench, found = within_entry(), []

    def read() -> Work:
        found.extend(bench.machine.lookup(([[b"GET", b"k"]], 0)))
        yield 1

    bench.replica.add_slow_read(read())
    bench.run()
    assert found == [b"3"]


def test_the_machine_refuses_reads_and_snapshots_within_an_entry() -> None:
    machine = within_entry().machine
    with pytest.raises(InvariantError, match="entry 2 was half applied"):
        machine.lookup(([[b"GET", b"k"]], 0))
    with pytest.raises(InvariantError):
        machine.look_up_some([[b"GET", b"k"]], 0)
    with pytest.raises(InvariantError):
        machine.prepare_snapshot()
