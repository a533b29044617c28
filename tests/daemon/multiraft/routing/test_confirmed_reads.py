"""Reads that a follower confirms in advance, from its router to the leader's answer."""

from __future__ import annotations

import pytest

from rafter_core.sessions.batch import Batch
from rafter_kv.data.machine.batch_rules import KV_RULES
from rafter_kv.results import Result
from rafter_transport.payload import PayloadError
from rafterd.multiraft.routing.requests import Request, decode_request, encode_request
from tests.daemon.router_bench import leading
from tests.daemon.service_bench import DONE, A, B, Bench


def read_of(follower: int, term: int) -> Request:
    request = Request(Batch(1, 2, 0, 1, [[b"GET", b"k"]], []), 1000, 1, A)
    request.confirmation = (follower, term)
    return request


def submit(bench: Bench, follower: int = 2, term: int = 1) -> None:
    bench._names[1000] = "confirmed"
    bench.service.submit(read_of(follower, term))
    bench.turn()


def test_they_need_no_round_and_confirm_no_other_reads() -> None:
    bench = Bench().lead()
    bench.write("SET k 1")
    bench.submit("other", "GET k", origin=B)
    submit(bench)
    assert bench.taken() == [("confirmed", DONE, [b"1"])]
    bench.echo()
    assert bench.taken() == [("other", DONE, [b"1"])]


@pytest.mark.parametrize(("follower", "term"), [(2, 0), (2, 2), (1, 1), (4, 1)])
def test_only_another_voter_in_the_leaders_term_counts(follower: int, term: int) -> None:
    bench = Bench().lead()
    submit(bench, follower, term)
    assert bench.taken() == []
    bench.echo()
    assert bench.taken() == [("confirmed", DONE, [None])]


def test_they_wait_for_a_write_of_their_own_router() -> None:
    bench = Bench().lead()
    bench.submit("write", "SET k 1")
    bench.turn()
    submit(bench)
    bench.acknowledge()
    assert bench.taken() == [("write", DONE, ["+OK"]), ("confirmed", DONE, [b"1"])]


def test_they_do_not_overtake_a_read_of_their_router_that_waits_for_an_entry() -> None:
    bench = Bench().lead()
    bench.submit("write", "SET k 1", origin=B)
    bench.submit("earlier", "GET k")
    bench.turn()
    submit(bench)
    bench.acknowledge()
    assert [name for name, *_ in bench.taken()] == ["earlier", "confirmed", "write"]


def test_a_replica_confirms_only_its_leader_and_only_while_it_is_in_service() -> None:
    bench = Bench().lead()
    bench.depose()
    assert (bench.service.confirm(2), bench.service.confirm(3)) == ((1, 2), None)
    bench.replica.condemn()
    assert bench.service.confirm(2) is None


@pytest.mark.parametrize(("command", "expected"), [("GET k", (1, 5)), ("SET k 1", None)])
def test_a_router_confirms_only_reads_that_follow_no_other_batch(
    command: str, expected: tuple[int, int] | None
) -> None:
    bench = leading()
    bench.send(command)
    bench.send("GET k")
    assert [sent.request.confirmation for sent in bench.taken()] == [expected, None]


@pytest.mark.parametrize("tail", [[0, 3, 1], [0, 0], [0, 2, 1, 1], [0, 2, -1], [0, b"2", 1]])
def test_a_malformed_confirmation_or_that_of_another_node_is_refused(tail: list[Result]) -> None:
    item = encode_request(read_of(2, 1))
    assert decode_request(item, A, KV_RULES).confirmation == (2, 1)
    with pytest.raises(PayloadError):
        decode_request(item[:-3] + tail, A, KV_RULES)
