"""Change feeds through crashes and slot migration."""

import asyncio
import re

import pytest

from rafterd.cluster_map.sharding_changes import table_of
from tests.nemesis.feed_audit import FeedAudit
from tests.nemesis.feed_mirror import FeedMirror
from tests.sim.nodes import newest_map
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, let_pass, scripted, send
from tests.support.scale import scaled


def has_groups(cluster, count):
    state = newest_map(cluster.nodes)
    return state and not state.sharding.is_running and len(table_of(state).groups) == count


def crash_one(cluster):
    draw = cluster.world.draw
    node = cluster.nodes[draw.choice([*cluster.nodes])]
    stop, start = draw.choice([(node.kill, node.start), (node.lose_power, node.power_up)])
    stop()
    let_pass(cluster, draw.uniform(0.1, 1.5))
    start()


@pytest.mark.parametrize("seed", range(scaled(1, 20)))
def test_a_consumer_rebuilds_a_prefix_through_crashes_and_resharding(seed):
    with scripted(seed=seed) as cluster:
        world = cluster.world
        addresses = [(node.host, CLIENT_PORT) for node in cluster.nodes.values()]
        mirror = FeedMirror(addresses, seed, think_seconds=0.05)
        task = cluster._make_loop("of the mirror").create_task(mirror.run())
        let_pass(cluster, 1)
        for groups in (4, 1):
            while not has_groups(cluster, groups):
                assert world.now < 300
                ask(cluster, world.draw.choice([*cluster.nodes]), f"RAFTER.RESHARD {groups}")
                let_pass(cluster, world.draw.uniform(0, 1.5))
                crash_one(cluster)
                let_pass(cluster, 1.5)
        mirror.is_over = True
        world.wait(60, task.done)
        task.result()
        assert mirror.sequence > 300
        let_pass(cluster, 5)
        assert len({each.hash() for each in machines(cluster)}) == 1


@pytest.mark.parametrize("seed", range(scaled(1, 10)))
@pytest.mark.parametrize("groups", [3, pytest.param(1, marks=pytest.mark.long)])
def test_entries_match_the_history_while_transactions_empty_the_stream(groups, seed):
    with scripted(nodes=1, seed=seed, groups=groups) as cluster:
        world, is_over = cluster.world, asyncio.Event()
        audit = FeedAudit(lambda: (cluster.nodes[1].host, CLIENT_PORT), world.draw, 0.01)

        async def work():
            asyncio.get_running_loop().call_later(1.5, is_over.set)
            await audit.run(is_over)
            await audit.check()

        task = cluster._make_loop("of the audit").create_task(work())
        world.wait(60, task.done)
        task.result()
        assert audit.problems == []
        assert len(audit.entries) > 200


def test_a_write_in_flight_aborts_a_watch_of_the_stream():
    with scripted(nodes=1) as cluster:
        assert ask(cluster, 1, "RAFTER.FEED CREATE s MATCH a") == ["OK"]
        assert ask(cluster, 1, "WATCH s", "SET a 1", "MULTI", "DEL s", "EXEC")[-1] == "None"
        assert ask(cluster, 1, "XLEN s") == ["1"]


def machines(cluster):
    (group,) = table_of(newest_map(cluster.nodes)).groups
    engines = [node.shards[0].services.engine for node in cluster.nodes.values()]
    return [engine.replicas[group].machine for engine in engines]


def test_a_feed_that_is_not_renewed_ends_with_its_stream():
    with scripted() as cluster:
        assert ask(cluster, 1, "RAFTER.FEED CREATE s TTL 3", "SET a 1") == ["OK", "OK"]
        for _ in range(3):
            let_pass(cluster, 2)
            assert ask(cluster, 2, "RAFTER.FEED RENEW s", "XLEN s") == ["1", "1"]
        let_pass(cluster, 6)
        assert ask(cluster, 3, "RAFTER.FEED LIST", "EXISTS s") == ["[]", "0"]


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
@pytest.mark.parametrize("rest_seconds", [1.5, 1.6, 1.7])  # each shard may measure first
def test_a_much_lower_limit_trims_the_stream_and_neither_evicts_nor_refuses(
    policy, shards, rest_seconds
):
    keys = [f"k{number}" for number in range(200)]
    with scripted(nodes=1, shards=shards, groups=shards) as cluster:
        setup = f"CONFIG SET maxmemory 1gb maxmemory-policy {policy}"
        assert ask(cluster, 1, setup, "RAFTER.FEED CREATE s MATCH a VALUES") == ["OK", "OK"]
        ask(cluster, 1, *[f"SET {key} {'v' * 2000}" for key in keys])
        for _ in range(6):
            ask(cluster, 1, *[f"SET a {'v' * 100_000}"] * 10)
        let_pass(cluster, rest_seconds)
        assert ask(cluster, 1, "XLEN s") == ["60"]
        writes = send(cluster, 1, *["SET b 1"] * 50, gap_seconds=0.02)
        assert ask(cluster, 1, "CONFIG SET maxmemory 4mb") == ["OK"]
        assert writes() == ["OK"] * 50
        length, count = ask(cluster, 1, "XLEN s", "EXISTS " + " ".join(keys))
        assert int(length) < 40
        assert int(count) == len(keys)


def test_a_temporary_feed_keeps_only_its_own_share_before_keys_are_evicted():
    keys = [f"k{number}" for number in range(70)]
    with scripted(nodes=1) as cluster:
        setup = "CONFIG SET maxmemory 7mb maxmemory-policy allkeys-lru"
        assert ask(cluster, 1, setup, "RAFTER.FEED CREATE s MATCH a VALUES TTL 60") == ["OK", "OK"]
        for at in range(0, 70, 10):
            ask(cluster, 1, *[f"SET {key} {'v' * 50_000}" for key in keys[at : at + 10]])
        ask(cluster, 1, *[f"SET a {'v' * 10_000}"] * 32)
        let_pass(cluster, 1.5)
        info, length = ask(cluster, 1, "INFO memory", "XLEN s")
        assert length == "32"
        used_bytes = int(re.search(r"used_memory:(\d+)", info)[1])
        assert ask(cluster, 1, f"CONFIG SET maxmemory {used_bytes * 100 // 98}") == ["OK"]
        let_pass(cluster, 1.5)
        assert ask(cluster, 1, "EXISTS " + " ".join(keys)) == [str(len(keys))]


@pytest.mark.parametrize("delay_seconds", [0, 0.35, 0.7])
def test_followers_have_no_keys_evicted_for_the_stream_of_a_new_feed(delay_seconds):
    keys = [f"k{number}" for number in range(40)]
    with scripted() as cluster:
        ask(cluster, 1, "CONFIG SET maxmemory 2mb maxmemory-policy allkeys-lru")
        ask(cluster, 1, *[f"SET {key} {'v' * 20_000}" for key in keys])
        let_pass(cluster, delay_seconds)
        assert ask(cluster, 1, "RAFTER.FEED CREATE s MATCH a VALUES") == ["OK"]
        ask(cluster, 1, "MULTI", *[f"SET a {'v' * 100_000}"] * 16, "EXEC")
        let_pass(cluster, 2)
        assert ask(cluster, 1, "EXISTS " + " ".join(keys)) == [str(len(keys))]
