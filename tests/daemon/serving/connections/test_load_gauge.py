"""How a shard's CPU time is divided between its groups and its connections."""

import pytest

from rafter_kv.server.connection.connection import RespConnection
from rafterd.mailboxes import Load
from rafterd.multiraft.counters import Counter, GroupCounter
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.shared import SharedState
from rafterd.serving.connections.load_gauge import LoadGauge
from tests.kv.fake_front_end import FakeFrontEnd


def measured(
    requests: int, executed: int, entries: int = 0, *others: Load, at_shard_port: bool = False
) -> Load:
    """Return the load of a saturated shard with one active and one idle connection."""
    front, shared, clock = FakeFrontEnd(1), SharedState(2, 1), iter([0.0, 1.0])
    environment = Environment(cpu_seconds=lambda: next(clock))
    gauge = LoadGauge(1, shared, front, environment, lambda each: not each.answers_for_shard)
    for number in range(2):
        connection = front.clients.connections[number] = RespConnection(front)
        connection.last_seconds, connection.answers_for_shard = 10.0 * number, at_shard_port
    front.clients.commands_total = front.clients.statistics.reads = requests
    shared.set_group(1, GroupCounter.COMMANDS_TOTAL, executed)
    shared.set_counter(1, Counter.ENTRIES_APPLIED_TOTAL, entries)
    load, count = gauge.read(9.5, 10.5, others)
    assert count == (requests > 0 and not at_shard_port)
    return load


def test_a_shard_with_one_kind_of_work_is_measured_exactly() -> None:
    assert measured(0, 1000)[:3] == (1, 0, 0)
    assert measured(1000, 0)[:3] == (1, 1, 1)


def test_the_work_of_leaders_and_of_followers_cannot_move() -> None:
    assert 0.2 < measured(1000, 1000).groups < 0.8
    assert 0.2 < measured(1000, 0, 500).groups < 0.8


def test_expensive_commands_show_beside_a_shard_that_only_forwards() -> None:
    forwarding = Load(0.05, traffic=measured(1000, 0).traffic)
    assert measured(1000, 1000, 0, forwarding).groups == pytest.approx(0.95)


def test_the_clients_of_a_shard_port_count_as_group_work() -> None:
    assert measured(1000, 1000, at_shard_port=True)[:3] == (1, 0, 0)
