"""Bulk loads of scripts in several groups."""

import pytest

from tests.sim.load import SCRIPT, Application, charge_for_scripts, script
from tests.sim.scripted import ask, let_pass, scripted

ACROSS = b"done", b"a", b"b"


@pytest.fixture
def cluster(monkeypatch):
    charge_for_scripts(monkeypatch)
    with scripted(groups=2, seed=2) as running:
        yield running


def multi(*commands):
    return [(b"MULTI",), *commands, (b"EXEC",)]


@pytest.mark.parametrize("keys", [(), ACROSS], ids=["one group", "across groups"])
def test_loads_of_slow_scripts_get_no_error_and_cause_none(cluster, keys):
    loaders, other = Application(cluster, "loader"), Application(cluster, "other")
    for _ in range(3):
        loaders.send([script(0.5, *keys)] * 12 + [(b"PING",)] * 30)
    other.repeat([(b"GET", b"done")], 15, pause_seconds=0.5)
    assert loaders.finish() == {"ok": 126}
    assert [*other.finish()] == ["ok"]
    assert ask(cluster, 1, "GET done") == ["36"]


@pytest.mark.parametrize("seconds", [0.1, 0.15])
def test_contended_loads_beside_a_distant_node_only_wait(cluster, seconds):
    delay, far = cluster.network._delay, cluster.nodes[3].host
    links = [{far, cluster.nodes[node].host} for node in (1, 2)]
    cluster.network._delay = lambda *ends: seconds if {*ends} in links else delay(*ends)
    work = [script(0.02)] * 3 + multi(script(0.02)) * 3 + [script(0.02, *ACROSS)] * 3
    loaders = Application(cluster, "loader")
    for _ in range(12):
        loaders.send(work * 3)
    assert [*loaders.finish()] == ["ok"]
    assert ask(cluster, 1, "GET done") == [str(12 * 3 * 9)]


@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_load_waits_for_a_long_transaction_only_while_that_runs_once(cluster, node):
    owner, loaders = (Application(cluster, name, node=node) for name in ("owner", "loader"))
    for _ in range(4):
        loaders.send([script(0.002, *ACROSS)] * 60)
    let_pass(cluster, 0.1)
    owner.send(multi(*[(b"EVAL", SCRIPT + b" ", *script(0.5)[2:])] * 12, script(0, *ACROSS)))
    assert owner.finish() == {"ok": 15}
    assert loaders.finish() == {"ok": 240}
    assert 6 < loaders.longest_seconds < 8


def test_a_load_of_different_sources_takes_few_round_trips(cluster):
    delay, hosts = cluster.network._delay, {node.host for node in cluster.nodes.values()}
    cluster.network._delay = lambda *ends: 0.02 if len(hosts & {*ends}) == 2 else delay(*ends)
    source, loader = b"return redis.call('SET', KEYS[1], '%b')", Application(cluster, "loader")
    loader.send([(b"EVAL", source % (b"x" * size), b"1", b"a") for size in range(200)])
    assert loader.finish() == {"ok": 200}
    assert loader.longest_seconds < 1
