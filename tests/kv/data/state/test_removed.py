"""Removed values of any size are freed in small steps."""

from __future__ import annotations

import itertools
import multiprocessing
import sys
from collections.abc import Sized
from concurrent.futures import ProcessPoolExecutor

import pytest

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.slices import STEPS_PER_SLICE, freeing
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state import giving_way
from rafter_kv.data.state.removed import RemovedBuckets, RemovedKeys, dropped, free
from rafter_kv.data.values.collection import Collection
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.results import PagedArray
from tests.support.scale import scaled

MEMBERS = 22_000
STEPS_MAX = 2 * 1024
LONG = b"%0256d"
"""Shorter members would be packed, and leave little to free."""
FILLING = {
    "hash": [[b"HSET", b"k", LONG % member, b"v"] for member in range(MEMBERS)],
    "list": [[b"RPUSH", b"k", LONG % member] for member in range(MEMBERS)],
    "set": [[b"SADD", b"k", LONG % member] for member in range(MEMBERS)],
    "zset": [[b"ZADD", b"k", b"1", LONG % member] for member in range(MEMBERS)],
    "stream": [[b"XADD", b"k", b"%d" % (member + 1), b"f", b"v"] for member in range(MEMBERS)],
}


class Machine:
    """A state machine that collects its lazily freed values."""

    def __init__(self, *commands: list[bytes]) -> None:
        self.machine = KeyValueMachine()
        self.parts: list[Sized] = []
        self.machine.free_with(self.parts.extend)
        self._index = 0
        self.apply(0, *commands)

    def apply(self, timestamp_ms: int, *commands: list[bytes]) -> None:
        self._index += 1
        batch = Batch(1, 1, self._index, self._index, commands)
        self.machine.update([Update(self._index, pack_payload(timestamp_ms, [batch]))])

    def steps(self) -> list[int]:
        """Free the collected values, and return the size of each step."""
        return list(freeing(self.parts))


@pytest.mark.slow
@pytest.mark.parametrize("command", [b"RENAME k other", b"MOVE k 1"])
def test_a_value_that_moves_is_not_walked_to_be_freed(command: bytes) -> None:
    state = Machine(*FILLING["list"])
    state.parts.clear()
    state.apply(1, command.split())
    assert state.steps() == []


@pytest.mark.slow
@pytest.mark.parametrize("kind", FILLING)
@pytest.mark.parametrize(
    "removal", ["DEL k", "UNLINK k", "SET k v", "RENAME small k", "FLUSHALL", "FLUSHDB", "expiry"]
)
def test_a_large_value_is_freed_in_small_steps(kind: str, removal: str) -> None:
    state = Machine(*FILLING[kind], [b"SADD", b"small", b"m"])
    if removal == "expiry":
        state.apply(1, [b"PEXPIRE", b"k", b"5"])
        state.apply(9)
    else:
        state.apply(1, removal.encode().split())
    steps = state.steps()
    assert sum(steps) >= MEMBERS
    assert max(steps) <= STEPS_MAX


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "removal"),
    scaled(
        [("hash", "DEL k"), ("list", "DEL k")],
        [*((kind, "DEL k") for kind in FILLING), ("stream", "XGROUP|DESTROY DESTROY k g")],
    ),
)
def test_no_part_holds_the_members_of_others_until_its_own_end(kind: str, removal: str) -> None:
    # Counting blocks takes time in proportion to the heap, which is large in a test run.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as fresh:
        _assert_freed_gradually(fresh.submit(_blocks_while_freeing, kind, removal).result())


def _blocks_while_freeing(kind: str, removal: str) -> list[int]:
    state = Machine(*FILLING[kind])
    if kind == "stream":
        reading = b"XREADGROUP GROUP g c COUNT 100 STREAMS k >".split()
        state.apply(1, b"XGROUP|CREATE CREATE k g 0".split(), *[reading] * 20)
        for _ in range(MEMBERS // 2000):
            state.apply(1, *[reading] * 20)
        state.apply(1)  # the session lets go of the last replies
        state.parts.clear()
    state.apply(1, removal.encode().split())
    return [sys.getallocatedblocks(), *(sys.getallocatedblocks() for _ in freeing(state.parts))]


def _assert_freed_gradually(blocks: list[int]) -> None:
    freed = [before - after for before, after in itertools.pairwise(blocks)]
    assert sum(count for count in freed if count > 0) >= MEMBERS // 2
    assert max(freed) < 8 * STEPS_PER_SLICE


@pytest.mark.slow
@pytest.mark.parametrize(
    "removal", ["XGROUP|DESTROY DESTROY k g", "XGROUP|DELCONSUMER DELCONSUMER k g c"]
)
def test_a_few_pages_of_pending_entries_are_not_freed_at_once(removal: str) -> None:
    reading = b"XREADGROUP GROUP g c COUNT 100 STREAMS k >".split()
    state = Machine(*FILLING["stream"][:5000], b"XGROUP|CREATE CREATE k g 0".split())
    for _ in range(50):
        state.apply(1, reading)
    state.parts.clear()
    state.apply(1, removal.encode().split())
    assert sum(state.steps()) >= 5000


@pytest.mark.slow
def test_an_image_frees_in_small_steps_what_was_flushed_meanwhile(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    state = Machine(*FILLING["zset"])
    prepared = state.machine.prepare_snapshot()
    state.apply(1, [b"FLUSHALL"])
    state.steps()
    blocks = [sys.getallocatedblocks()]
    monkeypatch.setattr(giving_way, "rest", lambda: blocks.append(sys.getallocatedblocks()))
    prepared.close()
    _assert_freed_gradually([*blocks, sys.getallocatedblocks()])


@pytest.mark.slow
@pytest.mark.parametrize("by_expiry", [False, True])
def test_many_medium_values_are_not_freed_at_once(by_expiry: bool) -> None:
    keys = [b"k%d" % number for number in range(50)]
    members = [LONG % member for member in range(2000)]
    state = Machine(*([b"SADD", key, *members] for key in [b"lone", *keys]))
    state.apply(1, *([b"PEXPIRE", key, b"5"] for key in keys))
    state.parts.clear()
    if by_expiry:
        state.apply(9)
    else:
        state.apply(1, [b"DEL", *keys])
    assert sum(state.steps()) >= 40 * len(members)
    state.apply(9, [b"DEL", b"lone"])
    assert not state.parts


def test_many_keys_are_freed_in_small_steps() -> None:
    keys = dict.fromkeys(b"%d" % number for number in range(MEMBERS))
    assert max(freeing([RemovedKeys(keys)])) <= STEPS_MAX
    assert not keys


@pytest.mark.slow
@pytest.mark.parametrize("removal", [b"DEL k", b"FLUSHALL"])
def test_what_a_long_reply_was_read_from_is_freed_in_small_steps(removal: bytes) -> None:
    state = Machine(*FILLING["set"])
    [reply] = state.machine.lookup(([[b"SMEMBERS", b"k"]], 1))
    assert isinstance(reply, PagedArray)
    state.apply(1, removal.split())
    state.steps()
    values = reply.whole()
    assert isinstance(values, list)
    assert len(values) == MEMBERS + 1
    state.machine.lazy_free_source(reply)
    steps = state.steps()
    assert sum(steps) >= MEMBERS
    assert max(steps) <= STEPS_MAX


@pytest.mark.slow
def test_a_value_in_use_is_not_freed() -> None:
    state = Machine(*FILLING["set"])
    [reply] = state.machine.lookup(([[b"SMEMBERS", b"k"]], 1))
    assert isinstance(reply, PagedArray)
    state.apply(1, [b"SADD", b"another", b"m"])
    state.parts.clear()
    reply.whole()
    state.machine.lazy_free_source(reply)
    assert state.parts == []


@pytest.mark.slow
def test_an_image_holds_what_is_removed_meanwhile_and_then_knows_it() -> None:
    state = Machine(*FILLING["set"])
    prepared = state.machine.prepare_snapshot()
    before = _value(state, b"k")
    state.apply(1, [b"SADD", b"k", b"new"])
    assert dropped([before, _value(state, b"k"), b"a string"]) == [before]
    image = b"".join(state.machine.save_snapshot(prepared))
    other = KeyValueMachine()
    other.recover_from_snapshot([image])
    assert other.lookup(([[b"SCARD", b"k"], [b"SISMEMBER", b"k", b"new"]], 1)) == [MEMBERS, 0]


def _value(state: Machine, key: bytes) -> Collection:
    value = state.machine._databases.first.look_at(key, 1)
    assert isinstance(value, Collection)
    return value


def test_the_collections_of_many_keys_are_freed_one_after_the_other() -> None:
    fields = HashValue()
    fields.put(b"f", b"v")
    members = SetValue(LONG % member for member in range(5000))
    parts = [RemovedBuckets([{b"a": b"text", b"b": fields}, {}, {b"c": members}])]
    steps = list(freeing([*parts]))
    assert sum(steps) >= 5000
    assert max(steps) <= STEPS_MAX
    free(parts)
    assert parts == []
