"""From measurements to moves."""

import pytest

from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.replica_placement.room import Room
from rafterd.counters import Counter
from rafterd.split_policy.free_space import NoSpaceError
from rafterd.split_policy.policy import LOAD, LOW
from tests.daemon.split_policy.kit import MIB, Fake, World, members


def test_an_idle_cluster_falls_silent_and_load_wakes_it(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "rafter")
    world = World()
    world.run(60)
    sent = world.sent
    assert (world.run(600), world.sent) == ([], sent)
    (move,) = world.run(10, b"GET")
    assert (move.reason, move.target, move.nodes) == (LOAD, 2, (2, 1))
    (line,) = caplog.messages
    assert all(part in line for part in ("decided", "shard_cpu=1", "free_cores=2", "target=2"))


def test_idle_groups_merge_before_the_cluster_falls_silent() -> None:
    world = World()
    (move,) = world.run(8, b"GET")
    world.table = world.table.with_moved(1, move.slots, 2)
    for number, node in world.nodes.items():
        node.front.table = world.table
        node.replicas[2] = Fake(machine=KeyValueMachine(), is_leader=number == 2)
    assert world.run(29) == []
    assert [move.reason for move in world.run(5)] == [LOW]


@pytest.mark.slow
def test_a_new_leader_continues_the_backoff_after_aborted_migrations() -> None:
    world = World()
    assert len(world.run(50, b"GET")) == 3
    assert world.run(35, b"GET", leader=2) == []
    assert len(world.run(15, b"GET", leader=2)) == 1


@pytest.mark.slow
def test_an_obstacle_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "rafter")
    assert World().run(20, b"RENAME", b"queue") == []
    (line,) = caplog.messages
    assert "used together" in line


def test_requested_moves_fit_the_current_memory_of_every_node() -> None:
    world = World()
    advisor, table, room = world.nodes[1].advisor, world.table, Room.unlimited(world.nodes)
    for number in range(2000):
        world.nodes[1].machine.databases.open(0).put(b"%d" % number, bytes(3000))
    assert advisor.plan_even(table, 2, members, room) == [
        advisor.next_even(table, 2, members, room)
    ]
    assert advisor.next_even(table, 1, members, room) is None
    world.nodes[2].shared.set_counter(0, Counter.MEMORY_USED_BYTES, 92 * MIB)  # 2 MiB usable
    world.seconds += 1
    assert len(advisor.plan_even(table, 2, members, room) or ()) == 3
    world.nodes[2].shared.set_counter(0, Counter.MEMORY_USED_BYTES, 101 * MIB)
    world.seconds += 1
    with pytest.raises(NoSpaceError, match="node 2"):
        advisor.next_even(table, 2, members, room)
