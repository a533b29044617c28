from collections.abc import Sequence
from typing import Any

import pytest

from rafter_core.sessions.batch import Batch
from rafter_transport.payload import Channel
from rafterd.multiraft.routing.reply_sender import NO_SPACE, WAITING_MAX, ReplySender
from rafterd.multiraft.routing.requests import (
    RESULTS_BYTES_PER_ITEM,
    Reply,
    ReplyStatus,
    Request,
    decode_reply,
)
from tests.daemon.router_bench import RouterBench


class Links:
    """Links that are up or not, and refuse items over a number of results."""

    def __init__(self) -> None:
        self.up: set[tuple[int, int]] = set()
        self.result_bytes_max = 1 << 30
        self.dialled: set[tuple[int, int]] = set()
        self.is_full = False
        self.posted: list[tuple[int, int, Reply]] = []

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
        assert channel is Channel.REPLY
        self.pulse(node, shard)
        size = sum(len(result) for result in item[4] if type(result) is bytes)
        if (node, shard) not in self.up or size > self.result_bytes_max or self.is_full:
            return False
        self.posted.append((node, shard, decode_reply(item)))
        return True

    def flush(self) -> None:
        raise AssertionError("answers leave with the engine's flush")

    def has_met(self, _node: int, /) -> bool:
        return True

    def pulse(self, node: int, shard: int) -> None:
        self.dialled.add((node, shard))

    def is_up(self, node: int, shard: int) -> bool:
        return (node, shard) in self.up

    def pending_bytes(self, _node: int, _shard: int, /) -> int:
        return 0

    def has_pending(self, node: int, shard: int) -> bool:
        return self.is_full


REQUEST = Request(Batch(1, 1, 0, 1, [[b"GET", b"k"]], []), 7, 1, origin=(2, 1))
"""From the router of shard 1 of node 2."""


def reply_sender(links: Links) -> ReplySender:
    bench = RouterBench()
    return ReplySender(links, bench.router, bench.scheduler)


def _reply(ticket: int, results: Sequence[object]) -> Reply:
    return Reply(
        ticket=ticket,
        attempt=1,
        status=ReplyStatus.DONE,
        start=0,
        results=list(results),
        is_last=True,
        leader=1,
        term=2,
    )


def test_an_answer_waits_until_the_link_it_dials_is_up() -> None:
    links = Links()
    answers = reply_sender(links)
    answers.write(REQUEST, _reply(7, [b"value"]))
    assert links.posted == []
    links.up.add((2, 1))
    answers.link_changed(2, 1, is_up=True)
    assert links.posted == [(2, 1, _reply(7, [b"value"]))]


def test_a_link_is_dialled_again_if_its_node_is_upgraded_while_answers_wait() -> None:
    links = Links()
    answers = reply_sender(links)
    answers.write(REQUEST, _reply(7, [b"value"]))
    links.dialled.clear()  # as in `RemoteLinks.take_hello`
    answers.write(REQUEST, _reply(8, [b"value"]))
    answers.send_waiting()
    links.up |= links.dialled
    answers.send_waiting()
    assert [reply.ticket for _, _, reply in links.posted] == [7, 8]


def test_an_answer_is_sent_once() -> None:
    links = Links()
    answers = reply_sender(links)
    answers.write(REQUEST, _reply(7, [b"value"]))
    links.up.add((2, 1))
    answers.link_changed(2, 1, is_up=True)
    answers.link_changed(2, 1, is_up=True)
    assert len(links.posted) == 1


def test_answers_that_wait_for_a_link_that_broke_are_forgotten() -> None:
    links = Links()
    answers = reply_sender(links)
    answers.write(REQUEST, _reply(7, [b"value"]))
    answers.link_changed(2, 1, is_up=False)
    links.up.add((2, 1))
    answers.link_changed(2, 1, is_up=True)
    assert links.posted == []


@pytest.mark.slow
def test_answers_that_wait_are_bounded() -> None:
    links = Links()
    answers = reply_sender(links)
    for ticket in range(WAITING_MAX + 10):
        answers.write(REQUEST, _reply(ticket, [1]))
    links.up.add((2, 1))
    answers.link_changed(2, 1, is_up=True)
    assert len(links.posted) == WAITING_MAX


def test_a_result_that_no_frame_can_hold_becomes_an_error_in_its_place() -> None:
    links = Links()
    links.up.add((2, 1))
    links.result_bytes_max = RESULTS_BYTES_PER_ITEM
    answers = reply_sender(links)
    large = b"x" * (RESULTS_BYTES_PER_ITEM + 1)
    answers.write(REQUEST, _reply(7, [b"before", large, b"after"]))
    assert [answers.send_waiting() for _ in range(3)] == [True, True, False]
    results = [result for _, _, reply in links.posted for result in reply.results]
    assert results == [b"before", NO_SPACE, b"after"]
    assert [reply.is_last for _, _, reply in links.posted] == [False, False, True]


def test_megabytes_of_results_are_copied_over_several_rounds() -> None:
    links = Links()
    links.up.add((2, 1))
    answers = reply_sender(links)
    answers.write(REQUEST, _reply(7, [bytes(RESULTS_BYTES_PER_ITEM // 4)] * 16))
    answers.write(REQUEST, _reply(8, [b"small"]))
    counts = [len(links.posted)]
    while answers.send_waiting():
        counts.append(len(links.posted))
    assert counts == [1, 2, 3, 5]
    assert [reply.ticket for _, _, reply in links.posted] == [7, 7, 7, 7, 8]


def test_replies_wait_for_space_after_large_ones_and_keep_their_order() -> None:
    links = Links()
    links.up.add((2, 1))
    answers = reply_sender(links)
    links.is_full = True
    answers.write(REQUEST, _reply(7, [b"large"]))
    assert not answers.send_waiting()
    links.is_full = False
    answers.write(REQUEST, _reply(8, [b"small"]))
    assert links.posted == []
    assert answers.send_waiting()
    assert [reply.ticket for _, _, reply in links.posted] == [7, 8]
    assert not answers.send_waiting()


def test_a_reply_of_many_items_waits_as_one() -> None:
    links = Links()
    answers = reply_sender(links)
    for ticket in range(WAITING_MAX - 1):
        answers.write(REQUEST, _reply(ticket, [1]))
    answers.write(REQUEST, _reply(WAITING_MAX, [bytes(RESULTS_BYTES_PER_ITEM)] * 3))
    links.up.add((2, 1))
    assert [answers.send_waiting() for _ in range(4)] == [True, True, True, False]
    assert [reply.is_last for _, _, reply in links.posted[-3:]] == [False, False, True]
