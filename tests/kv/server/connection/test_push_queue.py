"""The order of pushes and confirmations, and the limit for slow subscribers."""

import pytest

from rafter_kv.server.connection import push_queue
from rafter_kv.server.connection.push_queue import PushQueue
from rafter_kv.server.front_end.client_memory import ClientMemory
from rafter_kv.server.front_end.front_end import SLOW_SECONDS_MAX
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.message_hub import Subscriber


def make_slot() -> ReplySlot:
    return ReplySlot(Subscriber(answers_for_shard=False), 1, 0)


def test_pushes_wait_for_the_slots_before_them() -> None:
    queue, first, second = PushQueue(100, ClientMemory()), make_slot(), make_slot()
    queue.add(b"a")
    queue.wait_for(first)
    queue.add(b"b")
    queue.wait_for(second)
    queue.wait_for(second)
    queue.add(b"c")
    parts: list[bytes] = []
    queue.take(parts)
    assert (parts, queue.is_ready, queue.waiting_bytes) == ([b"a"], False, 2)
    queue.slot_sent(first, parts)
    assert parts == [b"a", b"b"]
    queue.slot_sent(make_slot(), parts)
    assert parts == [b"a", b"b"]
    queue.slot_sent(second, parts)
    assert (parts, queue.waiting_bytes) == ([b"a", b"b", b"c"], 0)


def test_a_long_queue_leaves_in_several_writes() -> None:
    queue = PushQueue(100, ClientMemory())
    push = b"x" * (400 << 10)
    for _ in range(5):
        queue.add(push)
    parts: list[bytes] = []
    queue.take(parts)
    assert (len(parts), queue.is_ready) == (3, True)
    queue.take(parts)
    assert (len(parts), queue.is_ready) == (5, False)


def test_a_slot_that_is_sent_before_the_pushes_ahead_of_it_holds_up_nothing() -> None:
    queue, slot = PushQueue(100, ClientMemory()), make_slot()
    push = b"x" * (1 << 20)
    queue.add(push)
    queue.add(push)
    queue.wait_for(slot)
    queue.add(b"behind")
    parts: list[bytes] = []
    queue.take(parts)
    assert 0 < sum(map(len, parts)) <= len(push)
    queue.slot_sent(slot, parts)
    assert b"".join(parts) == push + push + b"behind"


@pytest.mark.interpreted
def test_a_quarter_of_the_limit_may_be_exceeded_for_a_minute(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = [1000.0]
    monkeypatch.setattr(push_queue, "monotonic", lambda: now[0])
    queue = PushQueue(100, ClientMemory())
    assert not queue.is_much(25)
    assert queue.is_much(26)
    assert queue.is_too_slow(101)
    assert not queue.is_too_slow(100)
    now[0] += SLOW_SECONDS_MAX - 1
    assert not queue.is_too_slow(26)
    assert not queue.is_much(25)  # it has caught up in between
    assert not queue.is_too_slow(26)
    now[0] += SLOW_SECONDS_MAX
    assert queue.is_too_slow(26)
