"""Loads whose commands each take a good part of the timeout, or that no router can divide."""

import pytest

from tests.sim.load import SCRIPT, Application, charge_for_commands, charge_for_scripts, script
from tests.sim.scripted import ask, let_pass, scripted, send

TIMEOUT_SECONDS = 4.0
INCR = (b"INCR", b"a")
ACROSS = b"done", b"a", b"b"


@pytest.fixture(autouse=True)
def _costly_scripts(monkeypatch):
    charge_for_scripts(monkeypatch)


def union(tag):
    return (b"ZUNIONSTORE", b"{%b}all" % tag, b"1", b"{%b}part" % tag)


def test_long_pipelines_at_several_nodes_wait_for_each_others_slow_scripts():
    with scripted() as cluster:
        loaders = Application(cluster, "loader")
        for _ in range(3):
            loaders.send([script(1.5)] * 4 + [script(0)] * 36)
        assert loaders.finish() == {"ok": 120}
        assert ask(cluster, 1, "GET done") == ["120"]


@pytest.mark.parametrize("nodes", [(1, 2), (2, 1), (2, 3)], ids=str)
def test_a_write_waits_behind_the_slow_batch_of_another_node(nodes):
    with scripted() as cluster:
        loader, other = (Application(cluster, "client", node=node) for node in nodes)
        loader.send([script(0.5, pauses_per_second=100)] * 14)
        let_pass(cluster, 0.2)
        other.send([INCR])
        assert other.finish() == {"ok": 1}
        assert other.longest_seconds > TIMEOUT_SECONDS
        assert loader.finish() == {"ok": 14}


def test_a_pipeline_of_slow_commands_across_groups_gets_no_error_and_causes_none(monkeypatch):
    charge_for_commands(monkeypatch, ZUNIONSTORE=0.05)
    with scripted(nodes=1, groups=2) as cluster:
        loader, reader = Application(cluster, "loader"), Application(cluster, "reader")
        loader.send([union(b"a"), union(b"b")] * 400)
        reader.repeat([(b"ZCARD", b"{a}all")], 40, pause_seconds=0.2)
        assert loader.finish() == {"ok": 800}
        assert [*reader.finish()] == ["ok"]


def test_a_multiplexing_client_waits_like_a_long_pipeline(monkeypatch):
    charge_for_commands(monkeypatch, ZUNIONSTORE=0.1)
    with scripted(nodes=1) as cluster:
        lines = ["ZUNIONSTORE all 1 part"] * 20
        clients = [send(cluster, 1, *lines, gap_seconds=0.15) for _ in range(8)]
        assert [each() for each in clients] == [["0"] * 20] * 8


def test_a_crowd_of_multiplexing_clients_is_not_refused(monkeypatch):
    charge_for_commands(monkeypatch, ZUNIONSTORE=0.02)
    with scripted(nodes=1) as cluster:
        lines = ["ZUNIONSTORE all 1 part"] * 14
        clients = [send(cluster, 1, *lines, gap_seconds=0.02) for _ in range(60)]
        assert [each() for each in clients] == [["0"] * 14] * 60


def test_a_connection_passes_loaders_after_its_own_long_pipeline():
    with scripted(nodes=1) as cluster:
        loaders, client = Application(cluster, "loader"), Application(cluster, "client")
        client.send([script(0)] * 40)
        let_pass(cluster, 0.5)
        for _ in range(8):
            loaders.send([script(0.02)] * 40)
        let_pass(cluster, 2)
        client.longest_seconds = 0.0
        client.send([(b"INCR", b"{done}other")])
        assert client.finish() == {"ok": 41}
        assert (client.opened, client.longest_seconds < 0.6) == (1, True)
        loaders.finish()


@pytest.mark.parametrize(
    "pipeline",
    [[union(b"a")] * 60, [*[union(b"a")] * 18, (b"WATCH", b"w"), (b"UNWATCH",)] * 3],
    ids=["beyond the window", "with stops"],
)
def test_long_pipelines_of_few_bytes_only_wait(monkeypatch, pipeline):
    charge_for_commands(monkeypatch, ZUNIONSTORE=0.02)
    with scripted(nodes=1) as cluster:
        loaders = Application(cluster, "loader")
        for _ in range(16):
            loaders.send(pipeline)
        assert loaders.finish() == {"ok": 16 * 60}


def test_scripts_that_exceed_one_transaction_only_wait():
    with scripted(nodes=1, groups=2) as cluster:
        loaders = Application(cluster, "loader")
        # The first pipelines shrink the windows, except that of the connection that is served
        # first. Its next pipeline would not be divided, so it stays at the bottom of the pool.
        for count, seconds in (13, 0.02), (12, 0.1):
            for _ in range(count):
                loaders.send([script(seconds)] * 12)
            let_pass(cluster, 3.5)
        assert loaders.finish() == {"ok": 300}


def test_batches_of_slow_scripts_shrink_so_that_others_get_their_turn():
    with scripted(nodes=1) as cluster:
        loaders, other = Application(cluster, "loader"), Application(cluster, "other")
        for _ in range(4):
            loaders.send([script(0.15)] * 40)
        let_pass(cluster, 10)
        other.repeat([INCR], 8, pause_seconds=0.1)
        assert [*other.finish()] == ["ok"]
        assert other.longest_seconds < 2
        assert loaders.finish() == {"ok": 160}


def test_a_long_pipeline_waits_for_the_slow_scripts_of_another_client_in_its_batch():
    with scripted(nodes=1) as cluster:
        owner, loader = Application(cluster, "owner"), Application(cluster, "loader")
        cluster.nodes[1].disk.sync_seconds = (0.1, 0.1)
        for client, commands in (owner, [INCR]), (owner, [script(1.5)] * 4):
            client.send(commands)  # the second waits for the first, and the loader joins it
            let_pass(cluster, 0.02)
        loader.send([script(0)] * 40)
        assert loader.finish() == {"ok": 40}
        assert owner.finish() == {"ok": 5}


def test_the_transactions_of_a_long_pipeline_shrink_although_they_prolong_all_round_trips():
    with scripted(nodes=1, groups=2) as cluster:
        loader, other = Application(cluster, "loader"), Application(cluster, "other")
        loader.send([script(0.025)] * 320)
        other.repeat([(b"INCR", b"{done}other")], 7, pause_seconds=0.01)
        let_pass(cluster, 4)
        other.longest_seconds = 0.0
        assert [*other.finish()] == ["ok"]
        assert other.longest_seconds < 0.3
        assert loader.finish() == {"ok": 320}


def test_a_long_transaction_runs_once_and_delays_no_script_before_it():
    slow = (b"EVAL", SCRIPT + b" ", *script(0.5)[2:])
    with scripted(nodes=1, groups=2) as cluster:
        owner, other = Application(cluster, "owner"), Application(cluster, "other")
        cluster.nodes[1].disk.sync_seconds = (0.1, 0.1)
        for _ in range(2):  # the second waits for the first, and so does the transaction
            other.send([script(0, *ACROSS)])
            let_pass(cluster, 0.02)
        owner.send([(b"MULTI",), *[slow] * 12, script(0, *ACROSS), (b"EXEC",)])
        assert other.finish() == {"ok": 2}
        assert other.longest_seconds < 1
        assert owner.finish() == {"ok": 15}
        assert owner.longest_seconds < 7


def test_a_bulk_load_outlasts_the_migration_of_its_own_slot(monkeypatch):
    charge_for_commands(monkeypatch, ZUNIONSTORE=0.02)
    with scripted(nodes=1) as cluster:
        loaders = Application(cluster, "loader")
        for _ in range(16):
            loaders.send([union(b"a")] * 60)
        let_pass(cluster, 5)
        assert ask(cluster, 1, "RAFTER.RESHARD 2") == ["OK"]
        assert loaders.finish() == {"ok": 960}


def test_batches_of_a_bulk_load_get_short_for_a_client_with_a_short_timeout():
    with scripted(nodes=1) as cluster:
        loaders, pool = Application(cluster, "loader"), Application(cluster, "pool", 0.8)
        for _ in range(8):
            loaders.send([script(0.02)] * 100)
        pool.offer([INCR], 20, 6)
        assert pool.offer([INCR], 20, 6)["ok"] > 0.55 * 20 * 6
        pool.finish()
        assert loaders.finish() == {"ok": 800}


def test_a_write_in_the_batch_of_slow_scripts_is_answered_after_the_timeout():
    """As in Redis. Refusing it is impossible by then, and an error would leave it in doubt."""
    with scripted(nodes=1) as cluster:
        crowd, late = Application(cluster, "crowd"), Application(cluster, "late")
        cluster.nodes[1].disk.sync_seconds = (0.1, 0.1)
        for commands in [INCR], [script(0.8)] * 14:
            crowd.send(commands)
            let_pass(cluster, 0.02)
        late.send([INCR])
        assert late.finish() == {"ok": 1}
        assert late.longest_seconds > 2.5 * TIMEOUT_SECONDS
        crowd.finish()
