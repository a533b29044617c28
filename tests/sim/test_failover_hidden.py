"""While a majority lives, the clients of a surviving node get no error, and commands run once."""

from __future__ import annotations

import pytest

from rafter_kv.data.machine import machine
from rafter_kv.data.machine.logged_reads import READ_NOT_KEPT
from rafterd.counters import Counter
from tests.sim.idle import kill, leaders
from tests.sim.scripted import ask, let_pass, scripted, send
from tests.sim.simulation import Cluster
from tests.sim.survivors import FAULTS, KINDS, Survivors, strike
from tests.support.scale import scaled


def follower(cluster: Cluster) -> int:
    return leaders(cluster)[1] % 3 + 1


def lose_reply(cluster: Cluster, *pipelines: list[str]) -> list[list[str]]:
    """Send pipelines through a follower, and kill the leader when its replies are on their way."""
    leader, node = cluster.nodes[leaders(cluster)[1]], cluster.nodes[follower(cluster)]
    cluster.network.cut(leader.host, node.host)
    sent = [send(cluster, node.node, *lines) for lines in pipelines]
    let_pass(cluster, 0.1)
    kill(cluster, leader)
    return [replies() for replies in sent]


def test_reads_before_writes_keep_their_results_when_the_reply_is_lost() -> None:
    with scripted() as cluster:
        lines = "GET {}", "INCR {}", "MGET {}", "INCR {}", "GET {}"
        replies = lose_reply(cluster, *([line.format(key) for line in lines] for key in "abc"))
        assert replies == [["None", "1", "[b'1']", "2", "2"]] * 3


@pytest.mark.parametrize(
    ("read", "reply"), [("SRANDMEMBER set", "old"), ("SUNION set other", "[b'old']")]
)
def test_a_write_waits_for_a_read_that_cannot_be_logged(read: str, reply: str) -> None:
    with scripted() as cluster:
        ask(cluster, 1, "SADD set old")
        lines = ["INCR count", read, "SCARD set", "DEL set", "INCR count"]
        assert lose_reply(cluster, lines) == [["1", reply, "1", "1", "2"]]


def test_a_large_transaction_does_not_cost_the_read_before_it_its_result() -> None:
    with scripted() as cluster:
        lines = ["GET key", "MULTI", "INCR key", "LRANGE list 0 -1", "EXEC"]
        assert lose_reply(cluster, lines) == [["None", "OK", "QUEUED", "QUEUED", "[1, []]"]]


def fill(cluster: Cluster) -> str:
    """Store a list that is read in pages; return the reply to reading it."""
    items = [f"{number:0100}" for number in range(6000)]
    ask(cluster, 1, f"RPUSH list {' '.join(items)}")
    return str([item.encode() for item in items])


def test_a_long_reply_is_kept_too() -> None:
    with scripted() as cluster:
        whole = fill(cluster)
        assert lose_reply(cluster, ["LRANGE list 0 -1", "DEL list"]) == [[whole, "1"]]


@pytest.mark.interpreted
def test_replies_beyond_the_limits_of_a_session_fail_only_if_they_are_lost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(machine, "KEPT_BYTES_MAX", 100_000)
    monkeypatch.setattr(machine, "REPLY_BYTES_MAX", 1)
    with scripted() as cluster:
        whole, read = fill(cluster), "LRANGE list 0 -1"
        assert ask(cluster, follower(cluster), read, read, "DEL list") == [whole, whole, "1"]
        fill(cluster)
        replies = lose_reply(cluster, ["LLEN list", read, "DEL list"])
        assert replies == [["6000", READ_NOT_KEPT[1:], "1"]]


def test_alternating_reads_and_writes_share_an_entry_and_count_as_what_they_are() -> None:
    with scripted(nodes=1) as cluster:
        shared = cluster.nodes[1]._shared
        counters = Counter.PROPOSALS_TOTAL, Counter.READS_TOTAL, Counter.WRITES_TOTAL
        before = [shared.get(0, each) for each in counters]
        ask(cluster, 1, *["GET key", "SET key 1"] * 10)
        after = [shared.get(0, each) for each in counters]
        assert [new - old for old, new in zip(before, after, strict=True)] == [1, 10, 10]


@pytest.mark.parametrize("seed", range(scaled(1, 48)))
def test_no_kind_of_command_notices_a_fault_of_another_node(seed: int) -> None:
    has_data, groups = seed % 2, 1 if seed % 3 == 2 else 4
    with scripted(nodes=4 - has_data, replication=3, groups=groups, seed=seed) as cluster:
        if not has_data:
            assert ask(cluster, 1, "RAFTER.NODE DRAIN 4") == ["OK"]
            let_pass(cluster, 6.0)
        clients = Survivors(cluster, 4 - has_data, KINDS)
        for number, fault in enumerate(FAULTS):
            clients.begin(3)
            let_pass(cluster, cluster.world.draw.uniform(0.003, 0.04))
            bring_back = strike(cluster.nodes[1 + number % 2], fault)
            assert clients.faults() == [], fault
            bring_back()
            clients.begin(1)
            assert clients.faults() == [], f"after a {fault}"
            let_pass(cluster, 3.0)
        clients.close()
