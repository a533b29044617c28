"""An entry may run the try of a blocked client before an earlier write."""

from typing import Any

import pytest

from rafter_core.features import EARLY_TRIES_LEVEL
from rafter_core.sessions.batch import (
    Batch,
    pack_after_chunks,
    pack_chunk,
    pack_commands,
    pack_payload,
    with_trailer,
)
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.feed_definition import FeedDefinition
from rafter_kv.data.state.key_changes import COMMAND
from rafter_kv.data.state.observed_keys import KeyObserver
from rafter_kv.results import Arguments
from rafter_kv.slot_table import initial_table

PUSH, DELETE, TRY = (b"RPUSH", b"k", b"a"), (b"DEL", b"k"), (b"BLPOP", b"k", b"0")


def with_tries(payload: bytes, *tries: list[int]) -> bytes:
    return with_trailer(payload, [0, [], EARLY_TRIES_LEVEL, 0, [], 0, 0, 0, [*tries]])


def results_of(machine: KeyValueMachine, payload: bytes, context: Any = None) -> list[Any]:
    outcomes: Any = machine.update([Update(1, payload, context)])[0]
    return [each.results for each in outcomes]


def test_leader_and_follower_serve_a_try_at_the_same_write() -> None:
    size = (b"LLEN", b"k")
    batches = [
        Batch(1, 7, 1, 1, [size, DELETE, PUSH, size, DELETE], [1, 2, 4]),
        Batch(1, 7, 2, 1, [size, TRY], [1]),
    ]
    payload = with_tries(pack_payload(1, batches), [0, 0, 1, 0], [0, 2, 1, 0])
    leader, follower = KeyValueMachine(), KeyValueMachine()
    assert results_of(leader, payload, batches) == [[0, 0, 1, 1, 0], [0, [b"k", b"a"]]]
    assert results_of(follower, payload) == [[0, 1, 0], [[b"k", b"a"]]]
    assert leader.hash() == follower.hash()


@pytest.mark.parametrize("sequence", [1, 3])
def test_a_try_takes_nothing_if_its_batch_is_repeated_or_follows_a_gap(sequence: int) -> None:
    machine = KeyValueMachine()
    results_of(machine, pack_payload(1, [Batch(1, 8, 1, 1, [TRY])]))
    batches = [Batch(1, 7, 1, 1, [PUSH, DELETE]), Batch(1, 8, sequence, 1, [TRY])]
    assert results_of(machine, with_tries(pack_payload(1, batches), [0, 1, 1, 0]))[0] == [1, 1]


def test_a_served_try_is_answered_although_its_entry_fills_the_session(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("rafter_core.sessions.session.RESULT_BYTES_MAX", 100)
    filling = [(b"SET", b"x", b"x" * 200), (b"GETDEL", b"x")]
    batches = [Batch(1, 7, 1, 1, [PUSH, DELETE, *filling]), Batch(1, 7, 2, 1, [TRY])]
    payload = with_tries(pack_payload(1, batches), [0, 1, 1, 0])
    assert results_of(KeyValueMachine(), payload)[1] == [[b"k", b"a"]]


def test_a_batch_in_chunks_may_have_an_early_try() -> None:
    machine, batch = KeyValueMachine(), Batch(1, 7, 1, 1, [PUSH, DELETE, TRY])
    results_of(machine, pack_chunk(1, 0, pack_commands(batch.commands)))
    payload = with_tries(pack_after_chunks(1, batch), [0, 1, 0, 2])
    assert results_of(machine, payload) == [[1, 0, [b"k", b"a"]]]


def test_a_try_runs_before_a_large_transaction_and_not_within_it() -> None:
    unit = [(b"RAFTER.TOGETHER",), (b"RPUSH", b"k", b"b"), (b"LPOP", b"k")]
    batches = [Batch(1, 7, 1, 1, [PUSH]), Batch(1, 7, 2, 1, unit), Batch(1, 8, 1, 1, [TRY])]
    results = results_of(KeyValueMachine(), with_tries(pack_payload(1, batches), [1, 0, 2, 0]))
    assert (results[1][1:], results[2]) == ([1, b"b"], [[b"k", b"a"]])


class Export(KeyObserver):
    """Observes commands, as the leader does during a slot migration."""

    def command_begins(self, command: Arguments, now_ms: int, seed: int) -> None:
        pass


def test_a_leader_that_appends_to_a_feed_in_smaller_slices_tries_no_more_often() -> None:
    definition = FeedDefinition(0, b"feed", b"*", "A", False, 100, 0).pack()
    create = (b"RAFTER.FEEDCREATE", definition, b"7", b"0", b"1", initial_table(1).pack())
    tries = [(b"BLPOP", b"d", b"0"), (b"BLMOVE", b"k", b"d", b"LEFT", b"LEFT", b"0")]
    batches = [Batch(1, 7, 2, 1, [PUSH, (b"DEL", b"k", b"d")]), Batch(1, 8, 1, 1, tries)]
    payload = with_tries(pack_payload(1, batches), [0, 1, 1, 0], [0, 1, 1, 1])
    leader, follower = KeyValueMachine(), KeyValueMachine()
    for machine in (leader, follower):
        results_of(machine, pack_payload(1, [Batch(1, 7, 1, 1, [create])]))
    leader.databases.first.observe(Export(COMMAND))
    assert results_of(leader, payload, batches) == results_of(follower, payload)
    assert leader.hash() == follower.hash()
