"""Commands of many keys, and KEYS: what they answer, and how little is done between two turns."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
import redis

from rafter_core.slices import STEPS_PER_TURN
from rafter_kv.server.dispatch.splitter import ARGUMENTS_PER_PART_MAX
from rafter_kv.slots import group_by_slot, slot_of
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient

GROUPS = 5
COUNT = 4000
KEYS = [b"key:%d" % number for number in range(COUNT)]
_table = group_by_slot(GROUPS)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_commands_of_thousands_of_keys_answer_what_small_ones_do(protocol: int) -> None:
    front_end = FakeFrontEnd(GROUPS)
    with serving(front_end) as server, redis.Redis(port=server.port, protocol=protocol) as client:
        tagged = {b"{t}%d" % number: b"%d" % number for number in range(COUNT)}
        assert client.mset(tagged) is True
        assert client.mget(tagged) == list(tagged.values())
        with client.pipeline(transaction=False) as pipeline:
            for key in KEYS[::2]:
                pipeline.set(key, key)
            pipeline.execute()
        front_end.submitted.clear()
        assert client.mget(KEYS) == [None if number % 2 else key for number, key in enumerate(KEYS)]
        assert client.exists(*KEYS, *KEYS) == COUNT
        assert client.touch(*KEYS) == COUNT // 2
        assert client.delete(*KEYS, *KEYS) == COUNT // 2
        assert client.unlink(*tagged) == COUNT
        assert client.dbsize() == 0
    assert max(len(command) for _, command, _ in front_end.submitted) <= ARGUMENTS_PER_PART_MAX


def test_the_parts_of_one_group_are_executed_together() -> None:
    front_end = FakeFrontEnd(GROUPS)
    with serving(front_end) as server, RawClient(server.port) as client:
        client.command(b"DEL", *KEYS)
        traffic = front_end.lanes.traffic
        parts = [(group, sent[3:]) for group, sent, _ in traffic if sent[-1][0] == b"DEL"]
        assert len(parts) == GROUPS
        for group, commands in parts:
            keys = [key for command in commands for key in command[1:]]
            assert keys == [key for key in KEYS if _table[slot_of(key)] == group]


def test_many_keys_of_several_groups_are_set_in_one_transaction_or_not_at_all() -> None:
    front_end = FakeFrontEnd(GROUPS)
    pairs = [argument for key in KEYS for argument in (key, b"v")]
    with serving(front_end) as server, RawClient(server.port) as client:
        assert client.command(b"MSET", *pairs, b"k").startswith(b"-ERR wrong number of arg")
        assert client.command(b"DBSIZE") == b":0\r\n"
        assert client.command(b"MSET", *pairs) == b"+OK\r\n"
        assert client.command(b"DBSIZE") == b":%d\r\n" % len(KEYS)
        assert client.command(b"MSETNX", *pairs, b"new", b"v") == b":0\r\n"
        assert client.command(b"EXISTS", b"new") == b":0\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("groups", [1, GROUPS])
def test_many_keys_with_two_arguments_each_reach_their_groups(groups: int) -> None:
    words = [word for key in KEYS[:300] for word in (key, b"0", b"$" + key)]
    with serving(FakeFrontEnd(groups)) as server, RawClient(server.port) as client:
        client.command(b"SET", KEYS[200], KEYS[200])
        outcomes = b":1\r\n" * 200 + b":0\r\n" + b":1\r\n" * 99
        assert client.command(b"RAFTER.LOADNX", *words) == b"*300\r\n" + outcomes
        for key in KEYS[:300]:
            assert client.command(b"GET", key) == b"$%d\r\n%b\r\n" % (len(key), key)


def test_msetnx_of_many_keys_sets_all_or_none() -> None:
    pairs = [argument for number in range(COUNT) for argument in (b"{t}%d" % number, b"v")]
    with serving() as server, RawClient(server.port) as client:
        client.command(b"SET", b"{t}%d" % (COUNT - 1), b"v")
        assert client.command(b"MSETNX", *pairs) == b":0\r\n"
        assert client.command(b"DBSIZE") == b":1\r\n"
        assert client.command(b"MSETNX", *pairs[:-2]) == b":1\r\n"
        assert client.command(b"DBSIZE") == b":%d\r\n" % COUNT


def test_an_error_names_groups_and_not_parts() -> None:
    front_end = FakeFrontEnd(GROUPS)
    front_end.failure = "-CLUSTERDOWN No Raft leader; nothing was executed"
    front_end.failing_groups = {1}
    with serving(front_end) as server, RawClient(server.port) as client:
        assert b"of 5 groups 4 did their part, 1 did not" in client.command(b"DEL", *KEYS)
        assert client.command(b"MGET", *KEYS).startswith(b"-CLUSTERDOWN ")
        assert client.command(b"KEYS", b"*").startswith(b"-CLUSTERDOWN ")
        front_end.failing_groups = set(range(1, GROUPS + 1))
        assert client.command(b"DEL", *KEYS).startswith(b"-CLUSTERDOWN ")


@pytest.mark.slow
def test_commands_after_a_large_one_take_effect_after_it() -> None:
    with serving(FakeFrontEnd(GROUPS)) as server, redis.Redis(port=server.port) as client:
        client.set(KEYS[7], b"old")
        with client.pipeline(transaction=False) as pipeline:
            for _ in range(3):
                pipeline.mget(KEYS).set(KEYS[7], b"new").keys().delete(*KEYS).ping().get(KEYS[7])
            first, *_ = replies = pipeline.execute()
        assert first[7] == b"old"
        assert replies[1:6] == [True, [KEYS[7]], 1, True, None]
        assert replies[6][7] is None
        assert replies[7:12] == replies[1:6]


def test_a_protocol_error_is_answered_after_a_large_command() -> None:
    with serving(FakeFrontEnd(GROUPS)) as server, RawClient(server.port) as client:
        client.send(b"KEYS *\r\nPING\r\n*x\r\n")
        assert client.rest().startswith(b"*0\r\n+PONG\r\n-ERR Protocol error: ")


@pytest.mark.slow
def test_keys_lists_every_key_of_every_group_once() -> None:
    front_end = FakeFrontEnd(GROUPS)
    with serving(front_end) as server, redis.Redis(port=server.port) as client:
        with client.pipeline(transaction=False) as pipeline:
            for key in KEYS:
                pipeline.set(key, b"")
            pipeline.execute()
        assert sorted(client.keys()) == sorted(KEYS)
        assert sorted(client.keys("key:1?")) == [b"key:1%d" % number for number in range(10)]
        assert client.keys("nothing*") == []


@pytest.mark.parametrize("name", [b"MGET", b"DEL", b"EXISTS"])
def test_splitting_a_command_yields_to_the_event_loop(name: bytes) -> None:
    front_end = FakeFrontEnd(GROUPS)
    with serving(front_end) as server, RawClient(server.port) as client:
        client.command(b"PING")
        turns = front_end.slice_turns
        client.command(name, *KEYS)
        assert front_end.slice_turns - turns >= COUNT // STEPS_PER_TURN


@pytest.mark.slow
def test_a_long_pipeline_yields_to_the_event_loop() -> None:
    front_end = FakeFrontEnd(GROUPS)
    with serving(front_end) as server, RawClient(server.port) as client:
        client.send(b"*1\r\n$4\r\nPING\r\n" * 10_000)
        assert client.exactly(70_000) == b"+PONG\r\n" * 10_000
        assert front_end.slice_turns >= 10_000 // STEPS_PER_TURN


@pytest.mark.slow
def test_a_command_is_divided_again_if_slots_move_meanwhile() -> None:
    class Restless(FakeFrontEnd):
        def _call_soon(self, callback: Callable[[], None]) -> None:
            connections: Any = self.clients.connections.values()
            if not self.table.epoch and any(each.is_held for each in connections):
                self.move(range(1000), 2)
            super()._call_soon(callback)

    front_end = Restless(1)
    for key in KEYS:
        front_end.keyspaces[1].put(key, b"v")
    with serving(front_end) as server, redis.Redis(port=server.port) as client:
        assert client.exists(*KEYS) == COUNT
    assert front_end.table.epoch == 1
