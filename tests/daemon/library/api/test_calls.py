"""Calls, their errors, and the budget that they wait for."""

from __future__ import annotations

import asyncio
import math
from typing import Any

import pytest

from rafterd.library.api.errors import GroupError, NotExecuted, OutcomeUnknown
from rafterd.library.api.pending import TIMED_OUT, ByteBudget, Call, PendingCalls, value_of
from rafterd.library.api.values import pack_value
from rafterd.multiraft.routing import router
from tests.daemon.testing.kit import Bench


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (None, OutcomeUnknown),
        (router.UNKNOWN_OUTCOME, OutcomeUnknown),
        (router.NO_LEADER, NotExecuted),
        (router.DISK_FULL, NotExecuted),
        (router.TOO_MANY_SESSIONS, NotExecuted),
        ("-MACHINE the machine raised KeyError('x')", GroupError),
    ],
)
def test_an_error_says_whether_the_call_may_be_repeated(answer: Any, expected: Any) -> None:
    with pytest.raises(GroupError) as raised:
        value_of(answer)
    assert type(raised.value) is expected
    if answer is not None:
        assert raised.value.args == (answer.removeprefix("-MACHINE "),)


def test_results_reach_only_their_callers() -> None:
    async def main() -> None:
        budget = ByteBudget(10)
        await budget.take(10)
        call = Call(asyncio.get_running_loop().create_future(), 10, budget)
        call.replies[0] = pack_value(1)
        call.future.cancel()
        call.complete()
        await asyncio.wait_for(budget.take(10), 1)

    asyncio.run(main())


def test_budget_is_granted_in_order_and_skips_cancelled_callers() -> None:
    async def main() -> None:
        budget = ByteBudget(10)
        let_in: list[str] = []

        async def enter(name: str, size: int) -> None:
            await budget.take(size)
            let_in.append(name)

        tasks = [asyncio.create_task(enter(*who)) for who in (("a", 8), ("b", 8), ("c", 1))]
        late = asyncio.create_task(enter("d", 9))
        await asyncio.sleep(0)
        assert let_in == ["a"], "the small one does not overtake"
        tasks[1].cancel()
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert let_in == ["a", "c"]
        budget.give_back(8)
        await late
        assert let_in == ["a", "c", "d"]

    asyncio.run(main())


def test_a_call_above_the_whole_budget_is_admitted_alone() -> None:
    async def main() -> None:
        budget = ByteBudget(10)
        await budget.take(100)
        small = asyncio.create_task(budget.take(1))
        await asyncio.sleep(0)
        assert not small.done()
        budget.give_back(100)
        await small

    asyncio.run(main())


def test_each_call_times_out_at_its_own_time_unless_it_has_ended() -> None:
    bench = Bench()
    loop, pending = bench.near, PendingCalls(bench.near)
    ends = [3.0, math.inf, 1.0, 2.0, 1.0, 0.5, 0.7]
    calls = [Call(loop.create_future(), 0, ByteBudget(0), 0.0, loop.time() + end) for end in ends]
    for group, call in enumerate(calls):
        pending.add(call, group)
    calls[5].complete()
    calls[6].future.cancel()
    for seconds, waiting in (0.99, {0, 1, 2, 3, 4}), (0.02, {0, 1, 3}), (1, {0, 1}), (1, {1}):
        bench.run(seconds)
        assert {*pending.awaited_groups()} == waiting
    calls[0].complete()
    assert [calls[at].future.result() for at in (0, 2, 5)] == [TIMED_OUT, TIMED_OUT, None]
    assert not bench.errors
