"""A transaction waits for others as long as it takes, but its conflicts are bounded."""

from types import SimpleNamespace
from typing import Any

import pytest

from rafter_core.sessions.completion import deliver
from rafter_core.slices import Slices
from rafter_kv.data.machine.steps import ABORTED, DECIDE, NOT_STARTED, TRY_AGAIN
from rafter_kv.data.script_requests import OPEN
from rafter_kv.server.front_end.in_flight.reply_slot import DropCause
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.front_end.overload.control import ABANDONED, OVERLOADED
from rafter_kv.server.transactions.contention import ContentionQueue, Member, Round
from rafter_kv.server.transactions.outcomes import CONFLICTS_MAX, NO_ANSWER, TOO_MANY_CONFLICTS
from rafterd.kv_service.router_errors import UNKNOWN_OUTCOME
from tests.daemon.fakes import FakeConnection, reraise
from tests.kv.server.transactions.kit import Line, connected, script

WRITES = pytest.mark.parametrize(
    "line",
    ["MSET a 1 b 1", script("redis.call('incr', 'a') return redis.call('incr', 'b')", "a b")],
    ids=["static", "interactive"],
)


@pytest.mark.slow
@WRITES
def test_endless_conflicts_end_with_an_error(line: Line) -> None:
    with connected() as client:
        client.lanes.refusals[DECIDE] = [ABORTED] * 2 * CONFLICTS_MAX
        assert client.pipeline(line, "DBSIZE") == [TOO_MANY_CONFLICTS, 0]
        assert len(client.requests(DECIDE)) == CONFLICTS_MAX


@pytest.mark.slow
@WRITES
def test_waiting_for_others_is_no_conflict(line: Line) -> None:
    with connected() as client:
        client.lanes.refusals[DECIDE] = [TRY_AGAIN, NOT_STARTED] * CONFLICTS_MAX
        assert client.pipeline(line, "MGET a b")[1] == [b"1", b"1"]


@pytest.mark.parametrize(("waited_seconds", "reply"), [(0.0, [None, None]), (4.0, NO_ANSWER)])
def test_a_read_takes_no_locks_after_its_group_was_silent(waited_seconds, reply) -> None:
    with connected() as client:
        front: Any = client.front
        reads = front.coordinator._reads
        later = reads._now_seconds() + waited_seconds
        reads._now_seconds = lambda: later
        front.submit = lambda *request: deliver(request[3:4], request[4:], [UNKNOWN_OUTCOME])
        assert client.run("MGET a b") == reply
        assert bool(client.requests(OPEN)) == (reply is not NO_ANSWER)


def test_a_dropped_commit_counts_as_load_so_that_impatient_clients_are_refused() -> None:
    class Impatient(FakeConnection):
        def may_drop(self, cause: DropCause, _answer_seconds: float = 0.0) -> bool:
            return cause is DropCause.LOAD_SHEDDING

    turns: list[Any] = []
    rounds: list[Round] = []
    groups: Any = SimpleNamespace(slices=Slices(turns.append, reraise))
    queue = ContentionQueue(groups, 4.0, rounds.append, Transaction.finish, None)
    slots = [Impatient().slot() for _ in range(2)]
    for slot in slots:
        step = Step(0, script("return 1", "a b"), slot, 0)
        queue.add(Member(Transaction(slot.connection, [step]), None))
        while turns:
            turns.pop()()
        rounds[0].is_open = False
    queue.ended(rounds[0], ABANDONED)
    assert slots[1].replies == [OVERLOADED]
