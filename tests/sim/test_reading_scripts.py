"""Scripts that name only reads, on simulated nodes."""

import pytest

from rafterd.counters import Counter
from tests.sim.scripted import ask, let_pass, scripted
from tests.sim.simulation import Cluster

GET = "return(redis.call('GET',KEYS[1]))"
SLOW_GET = "table.sort({('x'):rep(7000):byte(1,-1)})" + GET
"""It is suspended several times."""


def _entries(cluster: Cluster) -> int:
    return sum(node._shared.get(0, Counter.PROPOSALS_TOTAL) for node in cluster.nodes.values())


def test_they_see_earlier_writes_and_add_no_entry_at_the_leader() -> None:
    with scripted() as cluster:
        for source in (GET, SLOW_GET):
            read = f"EVALSHA {ask(cluster, 1, f'SCRIPT LOAD {source}')[0]} 1 key"
            added = []
            for node in cluster.nodes:
                assert ask(cluster, node, f"SET key {node}", read) == ["OK", str(node)]
                before = _entries(cluster)
                assert ask(cluster, node, read) == [str(node)]
                added.append(_entries(cluster) - before)
            assert sorted(added) == [0, 1, 1]


def test_they_do_not_see_an_expired_key() -> None:
    with scripted(nodes=1) as cluster:
        read = f"EVALSHA {ask(cluster, 1, f'SCRIPT LOAD {GET}')[0]} 1 key"
        assert ask(cluster, 1, "SET key 1 PX 50", read) == ["OK", "1"]
        let_pass(cluster, 0.05)
        assert ask(cluster, 1, read) == ["None"]


def test_their_use_at_a_former_leader_keeps_them_cached(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rafter_kv.data.state.scripts.SCRIPTS_MAX", 8)
    with scripted() as cluster:
        assert ask(cluster, 1, "RAFTER.LEAD 1 1") == ["OK"]
        read = f"EVALSHA {ask(cluster, 1, f'SCRIPT LOAD {GET}')[0]} 1 key"
        assert ask(cluster, 1, "RAFTER.LEAD 1 2") == ["OK"]
        for number in range(10):
            ask(cluster, 2, f"SCRIPT LOAD return({number})")
            assert ask(cluster, 1, read) == ["None"]
