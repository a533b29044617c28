"""Applying the effects of scripts leaves a leader and a follower in the same state."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_core.sessions.batch import Batch, pack_payload, with_trailer
from rafter_core.state_machine import Update
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.steps import WATCH
from rafter_kv.data.script_requests import RUN
from rafter_kv.data.state.databases import with_database
from rafter_kv.data.state.event_sink import EventSink
from rafter_kv.data.state.key_usage import UsageRules
from rafter_kv.results import OK, Arguments, LongResult
from tests.differential import large
from tests.kv.data.lua_runtime.runtime_kit import evaluator_above
from tests.kv.data.state.mirror import Mirror
from tests.kv.fibers import run_in
from tests.kv.random_commands import random_lists
from tests.kv.server.script_effects.kit import CHANGES, NOW_MS, State, steps_of
from tests.support.scale import scaled

CALL = b"return redis.pcall(unpack(ARGV))"


def script(*command: bytes) -> list[bytes]:
    return [RUN, b"", b"EVAL", CALL, b"0", *command]


def scripts(text: str) -> list[list[bytes]]:
    return [script(*line.encode().split()) for line in text.split(",")]


class Replicas:
    """A leader and a follower."""

    def __init__(self, *lines: bytes) -> None:
        self.leader, self.follower = State(*lines), State(*lines)
        self.now_ms = NOW_MS
        self._index = 0

    def commit(self, commands: Sequence[Arguments], writes: list[int] | None = None) -> list[Any]:
        """Evaluate a batch and apply it on both; return the leader's results."""
        self._index += 1
        machine, index = self.leader.machine, self._index
        evaluator = evaluator_above(machine.databases, self.now_ms)
        evaluator.unpacked_chunks = machine.databases.unpacked_chunks
        overlay = evaluator.overlay
        logged = run_in(overlay.fiber, lambda: evaluator.rewrite(commands, writes))
        batch = Batch(1, 1, index, index, logged, writes)
        overlay.close()
        payload = with_trailer(pack_payload(self.now_ms, [batch]), [self.now_ms, [], FEATURE_LEVEL])
        outcomes: Any = machine.update([Update(index, payload, [batch])])
        self.follower.machine.update([Update(index, payload, None)])
        assert not machine.databases.unpacked_chunks, "the leader has used them all"
        assert self._whole(self.leader) == self._whole(self.follower), commands
        assert self.leader.digests() == self.follower.digests(), commands
        results: list[Any] = outcomes[0][0].results
        return results

    def _kept(self, state: State) -> Any:
        return dict(state.machine.sessions.items())[1].results[self._index]

    def _whole(self, state: State) -> str:
        return repr([x.whole() if isinstance(x, LongResult) else x for x in self._kept(state)])


@pytest.mark.slow
def test_random_entries_leave_leader_follower_and_a_mirror_equal() -> None:
    chance = random.Random(1)
    for commands in random_lists(2, scaled(15, 300)):
        replicas, steps = Replicas(), steps_of(commands)
        mirror = Mirror(replicas.leader.machine.databases)
        while steps:
            count, batch = chance.randint(1, 8), []
            for database, command in steps[:count]:
                is_plain = DATA_COMMANDS[command[0]].is_write and chance.random() < 0.3
                words = [command[0].split(b"|")[0], *command[1:]]
                batch.append(with_database(database, [*command] if is_plain else script(*words)))
            del steps[:count]
            replicas.commit(batch)
            assert mirror.differences(replicas.leader.machine.databases) == [], batch
            replicas.now_ms += chance.choice([0, 1, 1, 200, 60_000])
            if chance.random() < 0.3:
                replicas.leader.machine.rest(0)


@pytest.mark.slow
@pytest.mark.parametrize("kind", CHANGES)
def test_a_clone_shares_no_change_with_a_snapshot(kind: str) -> None:
    filling = [*large.FILLING, *large.STREAM, (b"SETRANGE", b"text", b"3000000", b"x")]
    replicas = Replicas()
    for state in (replicas.leader, replicas.follower):
        for _, command in steps_of([each for each in filling if kind.encode() in each[:3]]):
            state.run(command)
    machine = replicas.leader.machine
    before = b"".join(machine.save_snapshot(machine.prepare_snapshot()))
    prepared = machine.prepare_snapshot()
    replicas.commit(scripts(CHANGES[kind]))
    for state in (replicas.leader, replicas.follower):
        for line in CHANGES[kind].replace("7", "8").split(","):
            state.run(line.encode().split())
    replicas.commit(scripts(CHANGES[kind]))
    assert b"".join(machine.save_snapshot(prepared)) == before


def test_only_keys_that_have_changed_lose_their_watchers() -> None:
    replicas = Replicas(b"SET same 1", b"SADD set a", b"SET changed 1", b"SET gone 1")
    machine, keys = replicas.leader.machine, b"same set changed gone brief absent".split()
    tokens: Any = machine.lookup(([[WATCH, *keys]], 0))[0]
    replicas.commit(
        scripts(
            "SETNX same 2,SADD set a,INCR changed,DEL gone,SET brief 1,DEL brief,PERSIST absent"
        )
    )
    pairs = zip(keys, tokens, strict=True)
    unchanged = [key for key, token in pairs if machine.are_unchanged([b"0", key, token], 0)]
    assert unchanged == [b"same", b"set", b"absent"]


def test_messages_deferred_writes_and_the_script_cache_take_effect() -> None:
    replicas = Replicas(b"SADD s a")
    machine, published = replicas.leader.machine, list[Arguments]()
    machine.publish = published.append
    machine.await_key(0, b"queue")
    replicas.commit(scripts("SADD s b,PUBLISH channel text,RPUSH queue job"))
    assert published == [[b"PUBLISH", b"channel", b"text"]]
    assert machine.take_touched() == [(0, b"queue")]
    assert machine.hash() == replicas.follower.machine.hash()


@pytest.mark.parametrize(("key", "found"), [(b"k", b"1"), (b"other", b"x")])
def test_a_read_between_two_scripts_sees_only_the_first(key: bytes, found: bytes) -> None:
    replicas, count = Replicas(b"SET other x"), script(b"INCR", b"k")
    assert replicas.commit([count, [b"GET", key], count], [0, 2]) == [1, found, 2]


def test_a_leader_that_keeps_the_writes_of_a_last_chunk_also_applies_the_earlier_chunks() -> None:
    source = b"for n = 1, ARGV[1] do redis.call('RPUSH', 'list', ARGV[2] .. n) end"
    pushes = [[RUN, b"", b"EVAL", source, b"0", count, bytes(1000)] for count in (b"150", b"1100")]
    replicas = Replicas()
    replicas.commit([*pushes, script(b"LPOP", b"list")])
    assert replicas.leader.run([b"LLEN", b"list"]) == 1249


def test_each_write_counts_for_the_eviction_policy() -> None:
    replicas, rules = Replicas(), UsageRules()
    rules.configure("allkeys-lfu", log_factor=0)
    for state in (replicas.leader, replicas.follower):
        state.machine.databases.track_usage(rules)
    replicas.commit([script(b"INCR", b"k")] * 20)
    query = [b"OBJECT|FREQ", b"FREQ", b"k"]
    assert replicas.leader.run(query) == replicas.follower.run(query) > 20


EXPIRING = [b"SET %d v PX %d" % (number, 1 + number) for number in range(100)]


@pytest.mark.parametrize(
    ("lines", "text"),
    [
        (EXPIRING, "PERSIST 99,INCR 98,EXPIRE 97 1"),
        ([b"HSET h a 1 b 2", b"HPEXPIRE h 5 FIELDS 1 a"], "HINCRBY h b x"),
        ([], "SET k v PXAT 1,LPOP k"),
    ],
    ids=["keys", "fields", "own"],
)
def test_expired_data_is_removed_alike(lines: list[bytes], text: str) -> None:
    replicas = Replicas(*lines)
    replicas.now_ms += 1000
    replicas.commit(scripts(text))


def test_an_entry_with_keyspace_events_is_executed() -> None:
    replicas, events = Replicas(), list[bytes]()
    sink = EventSink(lambda _, name, _key: events.append(name), NOW_MS)
    replicas.leader.machine.databases.set_events(sink)
    assert replicas.commit(scripts("SET k 1,INCR k")) == [OK, 2]
    assert events == [b"new", b"set", b"incrby"]
