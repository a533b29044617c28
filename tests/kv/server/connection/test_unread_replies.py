"""Tests of unread_replies; its purpose is tested in test_flow_control.py."""

from typing import cast

import pytest

from rafter_kv.results import Result
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.connection.flow_control import UnreadReplies
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from tests.kv.fake_front_end import FakeFrontEnd


def slot_with(*replies: Result, sent: int = 0) -> ReplySlot:
    slot = ReplySlot(RespConnection(FakeFrontEnd()), 0, 0)
    slot.replies = list(replies)
    slot.replies_sent = sent
    return slot


@pytest.mark.parametrize(
    ("slot", "value_bytes"),
    [
        (slot_with(b"x" * 300, "+OK", 7, None, b"x" * 101), 401),
        (slot_with(b"x" * 300, b"x" * 401, sent=1), 401),
        (slot_with([b"x" * 400, None, b"x"]), 401),
        (slot_with(cast("Result", [b"xx"] * 2000), b"x"), 4001),
        (slot_with([]), 0),
    ],
)
def test_unread_values_are_counted(slot: ReplySlot, value_bytes: int) -> None:
    for buffer_bytes, is_full in (
        (value_bytes // 4, value_bytes > 0),
        (value_bytes // 4 + 1, False),
    ):
        unread = UnreadReplies(buffer_bytes)
        unread.add(slot)
        assert unread.is_full == is_full


def test_refusals_can_be_queued_when_the_limit_is_reached() -> None:
    unread = UnreadReplies(10)
    unread.add(slot_with(b"x" * 41))
    assert unread.is_full
    unread.is_refusing = True
    assert not unread.is_full
