"""Waiting for the key locks of transactions."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_core.sessions.batch import Batch
from rafterd.kv_service.leader.lock_table import STALE_MILLISECONDS, KeyLocks
from rafterd.multiraft.routing.requests import Request


def request(ticket: int, origin: tuple[int, int] | None = None) -> Request:
    return Request(Batch(1, 1, ticket, 1, [(b"GET", b"k")]), ticket, 1, origin)


def tickets(ready: list[Request]) -> list[int]:
    return [each.ticket for each in ready]


def test_requests_wait_only_for_locked_keys_and_keep_their_order() -> None:
    locks = KeyLocks()
    assert tickets(locks.hold(request(1), 77, [b"a", b"b"])) == [1]
    assert tickets(locks.enter(request(2, (1, 0)), [b"c"], in_order=True)) == [2]
    assert not locks.enter(request(3, (1, 0)), [b"a"], in_order=True)
    assert not locks.hold(request(4), 88, [b"a", b"c"])
    assert not locks.enter(request(5, (2, 0)), [b"a"], in_order=True), "behind the next hold"
    assert locks.waiting_count == 3
    assert tickets(locks.release(77, 0)) == [3, 4]
    assert tickets(locks.release(88, 0)) == [5]
    assert locks.is_idle


def test_a_router_s_requests_keep_their_order() -> None:
    locks = KeyLocks()
    locks.hold(request(1), 77, [b"a"])
    assert not locks.enter(request(2, (1, 0)), [b"a"], in_order=True)
    assert not locks.enter(request(3, (1, 0)), [b"z"], in_order=True)
    assert tickets(locks.enter(request(4, (1, 1)), [b"z"], in_order=True)) == [4]
    assert tickets(locks.enter(request(5, (1, 0)), [b"z"], in_order=False)) == [5]
    assert tickets(locks.release(77, 0)) == [2, 3]


def test_a_keyless_request_waits_for_all_locks_and_blocks_later_ones() -> None:
    locks = KeyLocks()
    locks.hold(request(1), 77, [b"a"])
    locks.hold(request(2), 78, [b"b"])
    assert not locks.enter(request(3), None, in_order=True)
    assert not locks.hold(request(4), 79, [b"c"])
    assert not locks.release(77, 0)
    assert tickets(locks.release(78, 0)) == [3, 4]


def test_a_request_that_waits_does_not_delay_plain_commands_on_free_keys() -> None:
    locks = KeyLocks()
    locks.hold(request(1), 77, [b"a"])
    assert not locks.hold(request(2), 78, [b"a", b"b"])
    assert not locks.enter(request(3, (1, 0)), None, in_order=True)
    assert tickets(locks.enter(request(4), [b"b"], in_order=True)) == [4]


def test_a_request_behind_a_stale_lock_lets_transactions_pass_but_only_once() -> None:
    locks, stale_ms = KeyLocks(), STALE_MILLISECONDS + 1
    holds = [request(ticket) for ticket in (3, 4)]
    for each in holds:
        each.waits_until_ms = 9 * stale_ms
    locks.hold(request(1), 77, [b"a"])
    assert not locks.enter(request(2), None, in_order=True)
    assert not locks.hold(holds[0], 78, [b"b"])
    assert not locks.end_waits(stale_ms - 1)
    assert tickets(locks.end_waits(stale_ms)) == [3]
    assert not locks.release(77, stale_ms)
    assert not locks.hold(holds[1], 79, [b"c"], stale_ms)
    assert not locks.end_waits(3 * stale_ms)
    assert tickets(locks.release(78, 3 * stale_ms)) == [2, 4]


def test_a_retry_finds_the_waiting_attempt() -> None:
    locks = KeyLocks()
    locks.hold(None, 77, [b"a"])
    waiting = request(2, (3, 1))
    locks.enter(waiting, [b"a"], in_order=True)
    assert locks.find(request(2, (3, 1))) is waiting
    assert locks.find(request(2)) is None
    assert locks.clear() == [waiting]
    assert locks.is_idle


class Model:
    """Tracks all requests, and checks each one that the lock table admits."""

    def __init__(self) -> None:
        self.locks = KeyLocks()
        self.wanted: dict[int, list[bytes] | None] = {}
        self.holds: dict[int, Request] = {}
        self.late: set[int] = set()
        self.holding: dict[int, None] = {}
        self.seen: list[int] = []

    def clash(self, one: int, other: int) -> bool:
        mine, others = self.wanted[one], self.wanted[other]
        return mine is None or others is None or bool({*mine} & {*others})

    def take(self, ready: list[Request]) -> None:
        for number in tickets(ready):
            self.seen.append(number)
            if number not in self.late:
                assert not [held for held in self.holding if self.clash(number, held)]
                if number in self.holds:
                    self.holding[number] = None

    def do(self, step: str, number: int, keys: list[bytes] | None) -> None:
        if step == "release":
            self.release()
        elif step == "late":
            late = {each for each in self.holds if each not in self.seen and each < number - 3}
            for each in late:
                self.holds[each].waits_until_ms = 1
            self.late |= late
            self.take(self.locks.end_waits(2))
            assert late <= {*self.seen}, "they wait no longer"
        else:
            self.wanted[number] = keys
            if step == "hold":
                self.holds[number] = request(number)
                self.take(self.locks.hold(self.holds[number], number, keys))
            else:
                self.take(self.locks.enter(request(number), keys, in_order=False))

    def release(self) -> None:
        if self.holding:
            oldest = next(iter(self.holding))
            del self.holding[oldest]
            self.take(self.locks.release(oldest, 0))

    def check_order(self) -> None:
        """No hold passes an earlier request for one of its keys."""
        seen = [number for number in self.seen if number not in self.late]
        for at, first in enumerate(seen):
            for second in seen[at + 1 :]:
                if first in self.holds:
                    assert first < second or not self.clash(first, second)


STEPS = st.sampled_from(["hold", "enter", "release", "late"])
KEYS = st.none() | st.lists(st.sampled_from([b"a", b"b", b"c", b"d"]), unique=True, max_size=3)


@pytest.mark.slow
@given(st.lists(st.tuples(STEPS, KEYS), max_size=40))
def test_locks_are_exclusive_fair_and_free_of_starvation(
    steps: list[tuple[str, list[bytes] | None]],
) -> None:
    model = Model()
    for number, (step, keys) in enumerate(steps, 1):
        model.do(step, number, keys)
    while model.holding:
        model.release()
    assert sorted(model.seen) == sorted(model.wanted)
    assert model.locks.is_idle
    assert not model.locks.waiting_count
    model.check_order()


def test_a_request_limited_to_ending_locks_never_waits_for_another() -> None:
    """Its transaction has locks in later groups, so that would be a deadlock."""
    locks = KeyLocks()
    locks.hold(request(1), 77, [b"a", b"b"])
    assert not locks.hold(request(2), 78, [b"a"])
    assert not locks.would_wait([b"b", b"c"], {77})
    assert not locks.hold(request(3), 79, [b"b", b"c"], may_yield=False)
    assert not locks.end_waits(STALE_MILLISECONDS + 1)
    assert locks.would_wait([b"a"], {77})
    assert not locks.hold(request(4), 80, [b"c"])
