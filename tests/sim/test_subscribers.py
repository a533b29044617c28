"""Subscribers hear the messages of scripts and all keyspace events, even if a leader fails."""

import asyncio
import contextlib
import re

import pytest

from rafter_core.features import RESENT_MESSAGES_LEVEL
from tests.sim.gateways import GATEWAY
from tests.sim.load import charge_for_scripts, make_long
from tests.sim.nodes import newest_map
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, bring_back, hold_at, let_pass, repeat, scripted, send
from tests.sim.survivors import FAULTS, strike
from tests.support.scale import scaled

SCRIPT = "EVAL redis.call('PUBLISH','news',redis.call('INCR',KEYS[1])) 1 count"
EVENTS = "CONFIG SET notify-keyspace-events KEA"
SOURCES = {"SUBSCRIBE news": SCRIPT, "PSUBSCRIBE __keyevent@*": "INCR count"}


class Subscriber:
    def __init__(self, cluster, node, line):
        self._received, self.is_closed = bytearray(), False
        cluster._make_loop("of a subscriber").create_task(self._listen(cluster, node, line))
        let_pass(cluster, 0.1)
        cluster.world.wait(2.0, lambda: b"subscribe" in self._received)
        assert b"subscribe" in self._received

    async def _listen(self, cluster, node, line):
        reader, writer = await asyncio.open_connection(cluster.entrances[node].host, CLIENT_PORT)
        with contextlib.closing(writer):
            writer.write(line.encode() + b"\r\n")
            while data := await reader.read(4096):
                self._received += data
        self.is_closed = True

    @property
    def heard(self):
        return self._received.count(b"message\r\n")

    @property
    def numbers(self):
        return [int(each) for each in re.findall(rb"\$\d+\r\n(\d+)\r\n", self._received)]


def roles(cluster):
    [(leader, _)] = cluster._leader(1)
    return leader, *(node for node in cluster.nodes if node != leader)


@pytest.mark.parametrize("line", SOURCES)
@pytest.mark.parametrize("is_held", [False, True])
def test_a_leader_dies_with_an_entry_that_the_next_one_commits(line, is_held, monkeypatch):
    if is_held:
        hold_at(monkeypatch, RESENT_MESSAGES_LEVEL - 1)
    with scripted(settings={"cluster.hold_upgrade": is_held}) as cluster:
        leader, near, far = roles(cluster)
        ask(cluster, near, EVENTS, SOURCES[line])
        hit, kept = Subscriber(cluster, far, line), Subscriber(cluster, far, "PSUBSCRIBE other*")
        reply = send(cluster, near, SOURCES[line])
        cluster.nodes[leader].disk.is_hung = True
        cluster.network.cut(cluster.nodes[far].host, cluster.nodes[leader].host)
        let_pass(cluster, 0.05)
        cluster.nodes[leader].kill()
        assert reply() in (["None"], ["2"])
        let_pass(cluster, 1.5)
        assert ask(cluster, near, "GET count") == ["2"]
        assert (hit.heard, hit.is_closed, kept.is_closed) == (int(not is_held), is_held, False)


@pytest.mark.parametrize("seed", range(scaled(1, 12)))
def test_subscribers_hear_each_message_once_and_in_order_through_leader_failures(seed):
    with scripted(shards=2, gateways=1, seed=seed) as cluster:
        ask(cluster, 1, EVENTS)
        stayers = [Subscriber(cluster, GATEWAY, line) for line in SOURCES]
        for fault in FAULTS:
            leader, *others = roles(cluster)
            first = int(ask(cluster, GATEWAY, "INCRBY count 0")[0]) + 1
            let_pass(cluster, 0.1)
            news, events = (
                [Subscriber(cluster, node, line) for node in others * 2] for line in SOURCES
            )
            heard_before = stayers[1].heard
            load = repeat(cluster, GATEWAY, 0.1, SCRIPT, SCRIPT)
            let_pass(cluster, cluster.world.draw.uniform(0.02, 0.06))
            end_fault = strike(cluster.nodes[leader], fault)
            assert not load()
            last = int(ask(cluster, GATEWAY, SCRIPT, "GET count")[1])
            end_fault()
            let_pass(cluster, 3.0)
            assert not any(each.is_closed for each in (*stayers, *news, *events)), fault
            assert stayers[0].numbers == [*range(1, last + 1)], fault
            assert all(each.numbers == [*range(first, last + 1)] for each in news), fault
            heard = {stayers[1].heard - heard_before, *(each.heard for each in events)}
            assert heard == {last + 1 - first}, fault


@pytest.mark.parametrize("line", SOURCES)
def test_subscribers_stay_through_a_failover_that_loses_nothing(line):
    with scripted(shards=2) as cluster:
        leader, near, far = roles(cluster)
        ask(cluster, near, EVENTS)
        subscriber = Subscriber(cluster, far, line)
        ask(cluster, near, SOURCES[line])
        let_pass(cluster, 0.3)
        cluster.nodes[leader].kill()
        ask(cluster, near, SOURCES[line])
        let_pass(cluster, 2.0)
        bring_back(cluster.nodes[leader])
        let_pass(cluster, 3.0)
        assert (subscriber.heard, subscriber.is_closed) == (2, False)


@pytest.mark.parametrize("line", SOURCES)
@pytest.mark.parametrize("nodes", [3, 5])
def test_subscribers_stay_through_handovers_under_load(line, nodes):
    with scripted(nodes=nodes) as cluster:
        ask(cluster, 1, EVENTS)
        subscribers = [Subscriber(cluster, node, line) for node in cluster.nodes]
        for _ in range(3):
            leader = roles(cluster)[0]
            shard = cluster.nodes[leader].shards[0]
            loads = [repeat(cluster, node, 0.1, SOURCES[line]) for node in cluster.nodes]
            let_pass(cluster, 0.05)
            shard.loop.enter(shard.services.drain.hand_over_leadership)
            assert not any(load() for load in loads)
            assert roles(cluster)[0] != leader
            let_pass(cluster, 1.3)
        count = int(ask(cluster, 1, "GET count")[0])
        assert {(each.heard, each.is_closed) for each in subscribers} == {(count, False)}


def test_a_frozen_gateway_and_a_handover_disconnect_nobody_else():
    with scripted(gateways=2) as cluster:
        leader, near, far = roles(cluster)
        frozen, *others = (
            Subscriber(cluster, node, "SUBSCRIBE news") for node in (GATEWAY, GATEWAY + 1, far)
        )
        thaw = strike(cluster.entrances[GATEWAY], "freeze")
        ask(cluster, leader, SCRIPT)
        let_pass(cluster, 1.5)
        assert ask(cluster, near, f"RAFTER.LEAD 1 {near}", SCRIPT) == ["OK", "None"]
        let_pass(cluster, 1.5)
        thaw()
        let_pass(cluster, 0.5)
        assert {(each.heard, each.is_closed) for each in others} == {(2, False)}
        assert frozen.is_closed or frozen.heard == 2


def begin_long_write(cluster, monkeypatch, node):
    charge_for_scripts(monkeypatch)
    make_long(monkeypatch, b"ZUNIONSTORE", 7.0)
    send(cluster, node, "ZUNIONSTORE all 1 part")
    let_pass(cluster, 0.3)


def test_subscribers_stay_through_a_handover_during_a_long_write(monkeypatch):
    with scripted() as cluster:
        _, near, far = roles(cluster)
        ask(cluster, near, EVENTS, "ZADD part 1 a")
        subscriber = Subscriber(cluster, far, "PSUBSCRIBE __keyevent@*")
        begin_long_write(cluster, monkeypatch, near)
        assert ask(cluster, near, f"RAFTER.LEAD 1 {near}") == ["OK"]
        let_pass(cluster, 9.0)
        assert (subscriber.heard, subscriber.is_closed) == (1, False)


def test_who_subscribes_during_a_long_write_whose_leader_has_died_hears_it(monkeypatch):
    with scripted() as cluster:
        leader, near, far = roles(cluster)
        ask(cluster, near, EVENTS, "ZADD part 1 a")
        begin_long_write(cluster, monkeypatch, near)
        cluster.nodes[leader].kill()
        let_pass(cluster, 1.0)
        subscriber = Subscriber(cluster, far, "PSUBSCRIBE __keyevent@*")
        let_pass(cluster, 9.0)
        assert ask(cluster, far, "EXISTS all") == ["1"]
        assert (subscriber.heard, subscriber.is_closed) == (1, False)


def test_subscribers_stay_when_a_busy_leader_is_stopped():
    with scripted() as cluster:
        leader, near, far = roles(cluster)
        subscriber = Subscriber(cluster, far, "SUBSCRIBE news")
        load, shard = repeat(cluster, near, 0.3, SCRIPT), cluster.nodes[leader].shards[0]
        let_pass(cluster, 0.15)
        drain, is_drained = shard.services.drain, []
        shard.loop.enter(drain.begin)
        while not any(is_drained):
            shard.loop.enter(drain.hand_over_leadership)
            let_pass(cluster, 0.005)
            shard.loop.enter(lambda: is_drained.append(drain.is_drained()))
        let_pass(cluster, 0.005)
        cluster.nodes[leader].kill()
        assert not load()
        let_pass(cluster, 1.5)
        count = int(ask(cluster, near, "GET count")[0])
        assert (subscriber.heard, subscriber.is_closed) == (count, False)


def test_exec_waits_for_the_messages_of_its_scripts():
    with scripted() as cluster:
        _, near, far = roles(cluster)
        subscriber = Subscriber(cluster, far, "SUBSCRIBE news")
        cluster.nodes[far].shards[0].loop.pause(0.3)
        ask(cluster, near, "MULTI", SCRIPT, "PUBLISH other x", "EXEC")
        let_pass(cluster, 0.01)
        assert subscriber.heard == 1


def test_subscribers_stay_through_a_split_and_a_merge_under_load():
    writes = [f"INCR {key}" for key in "abcd"]
    with scripted() as cluster:
        ask(cluster, 1, EVENTS)
        subscribers = [Subscriber(cluster, node, "PSUBSCRIBE __keyevent@*") for node in (1, 2, 3)]
        for groups in (2, 1):
            assert ask(cluster, 1, f"RAFTER.RESHARD {groups}") == ["OK"]
            for _ in range(600):
                ask(cluster, 3, *writes)
                let_pass(cluster, 0.05)
                if not (sharding := newest_map(cluster.nodes).sharding).is_running:
                    break
            assert (len(sharding.slot_table(1).groups), sharding.is_running) == (groups, False)
        let_pass(cluster, 3.0)
        count = len(writes) * int(ask(cluster, 1, "GET a")[0])
        assert {(each.heard, each.is_closed) for each in subscribers} == {(count, False)}


def test_the_replay_of_old_messages_closes_no_subscriber():
    with scripted(nodes=1) as cluster:
        ask(cluster, 1, SCRIPT)
        cluster.nodes[1].kill()
        bring_back(cluster.nodes[1])
        cluster._await_start()
        subscriber = Subscriber(cluster, 1, "SUBSCRIBE news")
        let_pass(cluster, 2.0)
        assert not subscriber.is_closed


def test_a_restart_does_not_publish_old_messages_to_a_gateway():
    with scripted(nodes=1, gateways=1) as cluster:
        ask(cluster, 1, SCRIPT)
        subscriber = Subscriber(cluster, GATEWAY, "SUBSCRIBE news")
        strike(cluster.nodes[1], "restart")
        let_pass(cluster, 4.0)
        assert not subscriber.heard


@pytest.mark.parametrize("seed", range(2))
def test_a_node_that_leads_right_after_catching_up_does_not_publish_old_messages(seed):
    with scripted(gateways=1, seed=seed) as cluster:
        leader, near, far = roles(cluster)
        cluster.nodes[far].kill()
        ask(cluster, near, SCRIPT, SCRIPT)
        let_pass(cluster, 20.0)
        subscriber = Subscriber(cluster, near if seed else GATEWAY, "SUBSCRIBE news")
        bring_back(cluster.nodes[far])
        while not has_applied_a_message(cluster.nodes[far]):
            let_pass(cluster, 0.001)
        cluster.nodes[leader].kill()
        let_pass(cluster, 3.0)
        ask(cluster, near, SCRIPT)
        let_pass(cluster, 0.5)
        assert (subscriber.numbers, subscriber.is_closed) == ([3], False)


def has_applied_a_message(node):
    with contextlib.suppress(AttributeError, LookupError):  # while it starts
        return node.shards[0].services._data_groups._sources[1].index > 0
