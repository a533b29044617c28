"""Requests from other shards: long ones take turns of the loop, and keep their place."""

import logging
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from rafter_core.sessions.batch import Batch
from rafter_core.slices import Slices
from rafter_kv.data.machine.batch_rules import KV_RULES
from rafter_kv.data.machine.steps import TOGETHER
from rafter_transport.payload import PayloadError
from rafterd.multiraft.routing.inbound import AT_ONCE_BYTES_MAX, InboundRequests
from rafterd.multiraft.routing.requests import Request, encode_request

SHORT = (b"SET", b"k", b"v")
LONG = (b"SET", b"k", bytes(8 * AT_ONCE_BYTES_MAX))
GET = (b"GET", b"k")


class Shard:
    def __init__(self, waiting_bytes_max: int = 1 << 30) -> None:
        self.turns: list[Callable[[], None]] = []
        self.submitted: list[Request] = []
        slices = Slices(self.turns.append, lambda error: pytest.fail(repr(error)))
        self.inbound = InboundRequests(self.submitted.append, slices, KV_RULES, waiting_bytes_max)

    def settle(self) -> int:
        """Run the loop until it is idle; return the number of turns."""
        count = 0
        while self.turns:
            self.turns.pop()()
            count += 1
        return count

    @property
    def tickets(self) -> list[int]:
        return [request.ticket for request in self.submitted]


def item(
    ticket: int, *commands: Sequence[bytes], group: int = 1, positions: list[int] | None = None
) -> list[Any]:
    return encode_request(Request(Batch(group, 5, 1, 1, commands, positions), ticket, 1, None))


def test_only_later_requests_of_its_router_for_its_group_wait_for_a_long_one() -> None:
    shard = Shard()
    shard.inbound.receive(2, 0, [item(1, SHORT), item(2, LONG), item(3, SHORT)])
    shard.inbound.receive(2, 0, [item(4, SHORT, group=2)])
    shard.inbound.receive(2, 1, [item(5, SHORT)])
    assert shard.tickets == [1, 4, 5]
    assert shard.settle() >= 8
    shard.inbound.receive(2, 0, [item(6, SHORT)])
    assert shard.tickets == [1, 4, 5, 2, 3, 6]


@pytest.mark.parametrize(
    ("commands", "positions"),
    [([GET, LONG, GET], [1]), ([(TOGETHER,), LONG, *[SHORT, GET] * 50], None)],
    ids=["reads", "transaction"],
)
def test_a_long_request_arrives_as_it_was_sent(
    commands: list[tuple[bytes, ...]], positions: list[int] | None
) -> None:
    shard = Shard()
    shard.inbound.receive(2, 0, [item(1, *commands, positions=positions)])
    shard.settle()
    [request] = shard.submitted
    assert (request.origin, request.batch.write_positions) == ((2, 0), positions)
    assert request.batch.commands == commands


@pytest.mark.parametrize("wrong", [(b"SRANDMEMBER", b"k"), (b"SET", b"k"), (), (b"SET", b"k", 7)])
def test_a_long_request_that_is_malformed_reaches_no_group(
    wrong: Any, caplog: pytest.LogCaptureFixture
) -> None:
    shard = Shard()
    with caplog.at_level(logging.ERROR):
        shard.inbound.receive(2, 0, [item(1, LONG, *[SHORT] * 50, wrong), item(2, SHORT)])
        shard.settle()
    assert shard.tickets == [2]
    assert "bad request" in caplog.text


def test_the_backlog_is_bounded_and_its_space_is_reused() -> None:
    shard = Shard(20 * AT_ONCE_BYTES_MAX)
    for _ in range(2):
        with pytest.raises(PayloadError, match="too many requests wait"):
            shard.inbound.receive(2, 0, [item(ticket, LONG) for ticket in (1, 2, 3)])
        shard.settle()
    assert shard.tickets == [1, 2, 1, 2]


def test_requests_that_cannot_be_decoded_together_close_the_link_of_the_last() -> None:
    shard = Shard()
    shard.inbound.has_memory = lambda size_bytes: size_bytes < 12 * AT_ONCE_BYTES_MAX
    shard.inbound.receive(2, 0, [item(1, LONG)])
    with pytest.raises(PayloadError, match="address space"):
        shard.inbound.receive(3, 0, [item(2, LONG)])
    shard.settle()
    shard.inbound.receive(3, 0, [item(2, LONG)])
    shard.settle()
    assert shard.tickets == [1, 2]
