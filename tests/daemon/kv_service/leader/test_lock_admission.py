"""Which requests the leader of a group holds back, and why."""

from __future__ import annotations

import pytest

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.machine.batch_rules import REFUSED
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import HELD, TOGETHER, TOO_LATE, TRY_AGAIN, decode_unit
from rafterd.kv_service.leader.lock_admission import (
    KEYS_MAX,
    WAIT_MILLISECONDS_MAX,
    LockedKeys,
    refuse,
)
from rafterd.multiraft.routing.requests import Request


class Leader:
    """The held keys of a group, and its state machine."""

    def __init__(self) -> None:
        self.machine = KeyValueMachine()
        self.held = LockedKeys(self.machine)
        self._index = 0

    def request(self, text: str, attempt: int = 1, ticket: int = 0) -> Request:
        """Make a request of commands such as "HOLD 7 2 0 0, SET a 1"."""
        words = [command.encode().split() for command in text.split(",")]
        if words[0][0] in (b"HOLD", b"DECIDE", b"FINISH"):
            words = [[TOGETHER], [b"RAFTER." + words[0][0], *words[0][1:]], *words[1:]]
        self._index += 1
        ticket = ticket or self._index
        request = Request(Batch(1, self._index, 1, 1, words), ticket, attempt, None)
        request.step = decode_unit(words) if words[0][0] == TOGETHER else None
        return request

    def admit(self, text: str, now_ms: int = 0) -> list[Request]:
        return self.held.admit(self.request(text), now_ms)

    def apply(self, *requests: Request, now_ms: int = 0) -> list[Request]:
        """Apply requests, and return those whose wait has ended."""
        for request in requests:
            self._index += 1
            batch = request.batch
            self.machine.update([Update(self._index, pack_payload(0, [batch]), [batch])])
        return self.held.applied([*requests], now_ms)


def is_refused(request: Request, error: str) -> bool:
    return all(command == (REFUSED, error.encode()) for command in request.batch.commands)


def test_commands_on_locked_keys_wait_for_the_transaction() -> None:
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 0 0,SET a 1"))
    assert not leader.admit("GET a")
    assert not leader.admit("DBSIZE")
    (finish,) = leader.admit("FINISH 7 1")
    ready = leader.apply(finish)
    assert [request.batch.commands for request in ready] == [[[b"GET", b"a"]], [[b"DBSIZE"]]]
    assert leader.held.is_idle


def test_a_hold_that_may_not_wait_is_refused() -> None:
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 0 0,SET a 1"))
    (refused,) = leader.admit("HOLD 8 2 1 0,SET a 2")
    assert is_refused(refused, HELD)
    refused.join(leader.request("HOLD 8 2 1 0,SET a 2", attempt=2))
    assert is_refused(refused, HELD), "its repetition is refused as well"


def test_a_step_that_has_waited_for_too_long_gets_no_keys() -> None:
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 0 0,SET a 1"))
    assert not leader.admit("HOLD 8 2 0 0,SET a 2")
    assert not leader.admit("GET a")
    assert not leader.held.end_waits(WAIT_MILLISECONDS_MAX)
    (late,) = leader.held.end_waits(WAIT_MILLISECONDS_MAX + 1)
    assert is_refused(late, TOO_LATE)
    leader.apply(late)
    assert [request.batch.commands for request in leader.apply(*leader.admit("FINISH 7 0"))] == [
        [[b"GET", b"a"]]
    ]


def test_a_step_does_not_wait_for_longer_than_its_router() -> None:
    leader = Leader()
    leader.held = LockedKeys(leader.machine, request_timeout_seconds=0.5)
    leader.apply(*leader.admit("HOLD 7 2 0 0,SET a 1"))
    assert not leader.admit("HOLD 8 2 0 0,SET a 2")
    assert not leader.held.end_waits(250)
    (late,) = leader.held.end_waits(251)
    assert is_refused(late, TRY_AGAIN)


def test_a_prepare_that_times_out_leaves_no_locks() -> None:
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 0 0,SET a 1"))
    assert not leader.admit("HOLD 8 2 0 0,SET a 2")
    (finish,) = leader.admit("FINISH 7 1")
    (late,) = leader.apply(finish, now_ms=WAIT_MILLISECONDS_MAX + 1)
    assert is_refused(late, TRY_AGAIN)
    assert not leader.held.is_idle
    leader.apply(late)
    assert leader.held.is_idle


@pytest.mark.parametrize("is_applied_twice", [False, True])
def test_keys_stay_locked_while_a_retry_of_the_prepare_may_arrive(is_applied_twice: bool) -> None:
    leader = Leader()
    (first,) = leader.admit("HOLD 7 2 0 0,SET a 1")
    (second,) = leader.held.admit(leader.request("HOLD 7 2 0 0,SET a 1", attempt=2), 0)
    if is_applied_twice:
        leader.apply(first)
    else:
        leader.held.applied([first], 0)  # refused, since an earlier batch of its router is missing
    assert not leader.admit("GET a")
    leader.apply(second)
    assert leader.held.waiting_count == 1


@pytest.mark.parametrize("hold", ["0,SET a 1", "1,DUMP a", "2,RAFTER.SCRIPT name,DUMP a"])
def test_a_new_leader_restores_locks_from_its_state_machine(hold: str) -> None:
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 0 " + hold))
    assert leader.admit("GET b"), "no other key is held"
    later = LockedKeys(leader.machine)
    later.begin()
    waiting = leader.request("GET a")
    assert later.concerns(waiting)
    assert not later.admit(waiting, 0)
    assert later.clear() == [waiting]
    assert later.is_idle


def test_a_transaction_may_hold_more_keys_later_but_not_wait_for_them() -> None:
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 1 1,DUMP a"))
    leader.apply(*leader.admit("HOLD 8 2 1 1,DUMP c"))
    (refused,) = leader.admit("HOLD 7 2 0 2,DUMP c,EXISTS a")
    assert is_refused(refused, HELD)
    assert not leader.admit("GET a"), "it goes on to hold this"
    (more,) = leader.admit("HOLD 7 2 0 2,DUMP b,EXISTS a")
    assert not is_refused(more, HELD)
    leader.apply(more)
    assert leader.machine.holds[7].taken == (b"b", b"a")
    assert not leader.admit("GET b")
    leader.apply(*leader.admit("FINISH 8 0"))
    assert len(leader.apply(*leader.admit("FINISH 7 0"))) == 2
    assert leader.held.is_idle


def test_a_no_wait_prepare_still_waits_for_a_finishing_transaction() -> None:
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 1 1,DUMP a"))
    (finish,) = leader.admit("FINISH 7 1")
    assert not leader.admit("HOLD 8 2 1 1,DUMP a")
    (hold,) = leader.apply(finish)
    assert not is_refused(hold, HELD)
    (given_up,) = leader.admit("FINISH 8 0")
    (refused,) = leader.admit("HOLD 9 2 1 1,DUMP a")
    assert is_refused(refused, HELD), "the one before may hold the keys again at once"
    leader.apply(hold, given_up, refused)
    assert leader.held.is_idle


def test_a_new_leader_learns_that_all_keys_are_held_whose_names_were_told() -> None:
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 0 1,KEYS *,SET a 1"))
    later = LockedKeys(leader.machine)
    later.begin()
    assert not later.admit(leader.request("GET b"), 0)


def test_a_stored_hold_with_a_script_holds_all_keys() -> None:
    """Also those of other transactions, which the leader of level 1 had admitted beside it."""
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 0 0,SET a 1"))
    leader.apply(leader.request("HOLD 8 2 0 0,EVALSHA ab 1 b"))
    leader.apply(leader.request("HOLD 9 2 0 0,SET c 1"))
    later = LockedKeys(leader.machine)
    later.begin()
    waiting = [leader.request("GET a"), leader.request("GET d")]
    waiting[1].origin = (1, 0)  # another router: it need not wait for the first
    assert not any(later.admit(each, 0) for each in waiting)
    leader.held = later
    assert leader.apply(*leader.admit("FINISH 8 0")) == waiting[1:]
    assert leader.apply(*leader.admit("FINISH 9 0")) == []
    assert leader.apply(*leader.admit("FINISH 7 0")) == waiting[:1]
    assert later.is_idle


def test_a_hold_of_very_many_keys_locks_the_whole_group() -> None:
    leader = Leader()
    leader.apply(*leader.admit("HOLD 7 2 0 0,DEL " + " ".join(map(str, range(KEYS_MAX + 1)))))
    assert not leader.admit("GET other")
    assert len(leader.apply(*leader.admit("FINISH 7 1"))) == 1


def test_a_refused_prepare_takes_no_locks() -> None:
    leader = Leader()
    request = leader.request("HOLD 7 2 0 0, SET a 1")
    refuse(request, "-OOM")
    assert leader.held.admit(request, 0) == [request]
    assert leader.admit("GET a")
