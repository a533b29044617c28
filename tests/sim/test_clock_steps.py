"""All clocks are set for good, or one is wrong while a node is down."""

from __future__ import annotations

import logging

import pytest

from rafterd.counters import Counter
from tests.sim.idle import kill, leaders
from tests.sim.nodes import newest_map
from tests.sim.scripted import ask, bring_back, let_pass, scripted

HOUR, DAY = 3600.0, 86400.0
LIFE = 1800
BELIEVED = 63.0


def step(cluster, seconds):
    for node in cluster.nodes.values():
        node.clock.jump(seconds)


def ask_any(cluster, *lines):
    """Ask a running node, once each group has a leader."""
    cluster.world.wait(30.0, lambda: not cluster._groups_without_leader())
    return ask(
        cluster, next(number for number, node in cluster.nodes.items() if node.is_up), *lines
    )


class Lock:
    def __init__(self, cluster):
        self._cluster = cluster
        assert ask_any(cluster, f"SET lock first NX EX {LIFE}") == ["OK"]
        self._taken = cluster.world.now

    def check(self):
        """Assert that it has as long to live as a stopwatch says."""
        (left,) = ask_any(self._cluster, "PTTL lock")
        age = self._cluster.world.now - self._taken
        assert int(left) / 1000 == pytest.approx(LIFE - age, abs=age / 100 + 1.5)


def fail_over(cluster):
    kill(cluster, cluster.nodes[leaders(cluster)[1]])


def restart(cluster, nodes, seconds=5.0):
    for node in nodes:
        kill(cluster, node)
    let_pass(cluster, seconds)
    for node in nodes:
        bring_back(node)
    let_pass(cluster, 1.0)


def restart_each(cluster):
    for node in cluster.nodes.values():
        restart(cluster, [node], 2.0)


def restart_all(cluster):
    restart(cluster, [*cluster.nodes.values()])


@pytest.mark.parametrize("seconds", [0.0, 3.0, BELIEVED], ids=["at once", "unbelieved", "believed"])
@pytest.mark.parametrize("jump", [HOUR, -HOUR], ids=["forward", "back"])
@pytest.mark.parametrize("event", [fail_over, restart_each])
def test_a_lock_keeps_its_time_when_leaders_change_after_a_step(event, jump, seconds):
    with scripted() as cluster:
        lock = Lock(cluster)
        step(cluster, jump)
        let_pass(cluster, seconds)
        event(cluster)
        lock.check()


@pytest.mark.parametrize("seconds", [3.0, BELIEVED], ids=["unbelieved", "believed"])
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_downtime_counts_but_not_the_step_before_it(seconds, has_snapshot):
    with scripted(nodes=1) as cluster:
        step(cluster, HOUR)
        lock = Lock(cluster)
        let_pass(cluster, seconds)
        if has_snapshot:
            assert ask_any(cluster, "SAVE") == ["OK"]
        restart(cluster, [cluster.nodes[1]], 100.0)
        lock.check()


def test_clocks_that_are_corrected_while_all_nodes_are_down_end_no_lock():
    with scripted(nodes=1) as cluster:
        lock = Lock(cluster)
        step(cluster, -DAY)
        let_pass(cluster, BELIEVED)
        kill(cluster, cluster.nodes[1])
        step(cluster, DAY)
        bring_back(cluster.nodes[1])
        lock.check()


@pytest.mark.parametrize("jump", [HOUR, -HOUR], ids=["forward", "back"])
def test_new_entries_have_the_present_time_and_slots_still_move_after_a_step(jump):
    with scripted(groups=2) as cluster:
        lock = Lock(cluster)
        step(cluster, jump)
        let_pass(cluster, BELIEVED)
        add = "EVAL return(redis.call('XADD',KEYS[1],'*','a',redis.call('INCR',KEYS[2]))) 2"
        added = ask_any(
            cluster,
            "XADD plain MAXLEN 5 * a 1",
            "XADD once IDMP producer 1 * a 1",
            f"{add} {{a}}script {{a}}",
            f"{add} {{a}}across {{b}}",
        )
        ask_any(cluster, "RAFTER.FEED CREATE changes MATCH fed", "SET fed 1")
        ask_any(cluster, "MULTI", "XADD {a}multi * a 1", "XADD {b}multi * a 1", "EXEC")
        streams = ["plain", "once", "{a}script", "{a}across", "{a}multi", "{b}multi", "changes"]
        let_pass(cluster, 1.0)
        now_ms = 1000 * cluster.nodes[1].clock.wall_seconds()
        assert ask_any(cluster, "XADD once IDMP producer 1 * a 1") == [added[1]]

        assert ask_any(cluster, "RAFTER.RESHARD 3") == ["OK"]
        cluster.world.wait(30.0, lambda: not newest_map(cluster.nodes).sharding.is_running)
        sharding = newest_map(cluster.nodes).sharding
        assert (len(sharding.slot_table(2).groups), sharding.error) == (3, "")
        lock.check()
        for stream, entry_id in zip(streams, added, strict=False):
            assert entry_id in ask_any(cluster, f"XRANGE {stream} - +")[0]
        for stream in streams:
            trims = [f"XTRIM {stream} MINID {int(now_ms) + each}" for each in (-10_000, 10_000)]
            assert ask_any(cluster, *trims) == ["0", "1"], stream
        cluster._compare_replicas()


@pytest.mark.parametrize("error", [DAY, -DAY], ids=["ahead", "behind"])
@pytest.mark.parametrize("restarted", [2, 3])
def test_of_two_nodes_the_clock_that_fits_the_log_counts(error, restarted, caplog):
    with scripted() as cluster:
        lock = Lock(cluster)
        logging.disable(logging.INFO)  # the simulator's own setting returns with its end
        kill(cluster, cluster.nodes[1])
        cluster.nodes[3].clock.jump(error)
        let_pass(cluster, BELIEVED)
        restart(cluster, [cluster.nodes[restarted]])
        lock.check()
        let_pass(cluster, 7.0)
        now = cluster.nodes[2].clock.wall_seconds()
        replies = ask_any(cluster, f"SET key 1 EXAT {int(now) + 100}", "TTL key")
        assert int(replies[1]) == pytest.approx(100, abs=2)

        errors = [cluster.nodes[node]._shared.get(0, Counter.CLOCK_ERROR_MS) for node in (2, 3)]
        assert errors == [0, pytest.approx(1000 * DAY, abs=2000)]
        warned = {each for each in caplog.messages if "clock" in each}
        assert warned == {f"clock is wrong ahead_seconds={error:.0f}"}
        cluster.nodes[3].clock.jump(-error)
        let_pass(cluster, 2.0)
        assert cluster.nodes[3]._shared.get(0, Counter.CLOCK_ERROR_MS) == 0


@pytest.mark.parametrize("restarted", [2, 3])
def test_an_idle_log_and_a_shard_without_groups_favor_no_slow_clock(restarted):
    with scripted(shards=2) as cluster:
        lock = Lock(cluster)
        kill(cluster, cluster.nodes[1])
        cluster.nodes[3].clock.jump(-20.0)
        let_pass(cluster, BELIEVED)
        restart(cluster, [cluster.nodes[restarted]])
        let_pass(cluster, 9.0)
        lock.check()
        for node, error_ms in ((2, 0), (3, 20_000)):
            shared = cluster.nodes[node]._shared
            errors = [shared.get(shard, Counter.CLOCK_ERROR_MS) for shard in (0, 1)]
            assert errors == pytest.approx([error_ms, error_ms], abs=1000)
