"""A batch of megabytes in the log: short entries, one effect, whatever happens in between."""

import random
from typing import Any

import pytest

from rafter_core.sessions.batch import Batch, PayloadError, pack_after_chunks, pack_chunk
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafterd.multiraft.routing.group_service import CHUNKS_IN_FLIGHT_MAX, ENTRY_CHUNK_BYTES
from rafterd.multiraft.routing.requests import ReplyStatus, Request
from tests.daemon.service_bench import DONE, A, B, Bench
from tests.kv.data.machine.kit import restored

VALUE = random.Random(1).randbytes(48 * ENTRY_CHUNK_BYTES)
SET = [b"SET", b"k", VALUE]


def leader(**config: Any) -> Bench:
    bench = Bench(**config)
    return bench.lead()


def settle(bench: Bench) -> list[tuple[str, ReplyStatus, list[Any]]]:
    """Commit all that is proposed; return the answers, without the signs of progress."""
    bench.turn()
    while bench.service.in_flight:
        bench.acknowledge()
    bench.answers = [(name, reply) for name, reply in bench.answers if reply.is_last]
    return bench.taken()


def log_of(bench: Bench) -> list[Update]:
    entries = bench.storage.entries(2, bench.storage.last_index() + 1, 1 << 40)
    return [Update(entry.index, entry.payload, None) for entry in entries]


def test_no_entry_exceeds_a_chunk_and_requests_keep_their_order() -> None:
    bench = leader()
    bench.submit("before", "GET k", origin=B)
    bench.put("long", [SET], [0])
    bench.submit("behind", "GET k")
    bench.submit("other", "STRLEN k", "SET l 1", origin=B)
    answers = {name: results for name, _, results in settle(bench)}
    assert answers == {
        "before": [None], "long": ["+OK"], "behind": [VALUE], "other": [len(VALUE), "+OK"]
    }  # fmt: skip
    assert max(len(update.payload) for update in log_of(bench)) < ENTRY_CHUNK_BYTES + 100


def test_few_chunks_are_in_flight_and_each_is_reported_to_the_router() -> None:
    bench = leader()
    bench.put("long", [SET], [0])
    bench.turn()
    assert len(log_of(bench)) == CHUNKS_IN_FLIGHT_MAX
    assert [reply.is_last for _, reply in bench.answers] == [False] * CHUNKS_IN_FLIGHT_MAX


@pytest.mark.slow
@pytest.mark.parametrize("in_slices", [False, True])
def test_a_snapshot_between_any_two_chunks_restores_the_same_state(in_slices: bool) -> None:
    bench = leader()
    bench.put("long", [SET], [0])
    settle(bench)
    follower, hashes = KeyValueMachine(), set[int]()
    for update in log_of(bench):
        if in_slices:
            assert max(follower.update_incrementally(update), default=0) <= 1025
        else:
            follower.update([update])
        hashes.add(follower.hash())
        follower = restored(follower)
        assert follower.hash() in hashes
    assert len(hashes) == len(log_of(bench))
    assert follower.hash() == bench.machine.hash()
    assert follower.lookup(([[b"GET", b"k"]], 0)) == [VALUE]


@pytest.mark.parametrize("command", [[b"SET", b"k", VALUE[::-1]], [b"SET", b"k", b"short"]])
def test_pieces_of_a_leader_that_was_deposed_have_no_effect(command: list[bytes]) -> None:
    bench = leader()
    bench.put("long", [SET], [0])
    bench.turn()
    bench.depose()
    assert bench.taken()[-1] == ("long", ReplyStatus.NOT_LEADER, [])
    bench.messages.clear()
    bench.lead()
    assert bench.read("GET k") == [None]
    bench.put("next", [command], [0])
    assert settle(bench) == [("next", DONE, ["+OK"])]
    follower = KeyValueMachine()
    follower.update(log_of(bench))
    assert follower.lookup(([[b"GET", b"k"]], 0)) == [command[2]]
    assert follower.hash() == bench.machine.hash()


def test_a_batch_that_is_sent_again_meanwhile_or_afterwards_is_executed_once() -> None:
    bench, command = leader(), [b"APPEND", b"k", VALUE]
    bench.put("long", [command], [0])
    bench.turn()
    for attempt, status in ((2, DONE), (3, ReplyStatus.DUPLICATE)):
        bench.service.submit(Request(Batch(1, A[0], 1, 1, [command]), 1, attempt, A))
        assert settle(bench) == [("long", status, [len(VALUE)])]
    follower = KeyValueMachine()
    follower.update(log_of(bench))
    assert follower.hash() == bench.machine.hash()


def test_a_chunk_that_raft_drops_is_proposed_later() -> None:
    bench = leader(uncommitted_bytes_max=2 * ENTRY_CHUNK_BYTES, message_bytes_max=ENTRY_CHUNK_BYTES)
    bench.put("long", [SET], [0])
    assert settle(bench) == [("long", DONE, ["+OK"])]
    follower = KeyValueMachine()
    follower.update(log_of(bench))
    assert follower.hash() == bench.machine.hash()


def test_a_leader_in_transfer_rejects_a_long_batch() -> None:
    bench = leader()
    bench.node.transfer_leadership(3)
    bench.put("long", [SET], [0])
    assert settle(bench) == [("long", ReplyStatus.NOT_LEADER, [])]


@pytest.mark.parametrize(
    "payloads",
    [
        [pack_chunk(1, 3, b"abc")],
        [pack_chunk(1, 0, b"abc"), pack_chunk(1, 4, b"abc")],
        [pack_after_chunks(1, Batch(1, 1, 1, 1, [SET[:2]]))],
        [pack_chunk(1, 0, b"\x91"), pack_after_chunks(1, Batch(1, 1, 1, 1, [SET[:2]]))],
    ],
)
def test_a_log_in_which_pieces_are_missing_stops_the_replica(payloads: list[bytes]) -> None:
    with pytest.raises(PayloadError):
        KeyValueMachine().update([Update(1, payload, None) for payload in payloads])
