"""Where transactions run, and which of them commit together."""

import random
from queue import SimpleQueue

import pytest

from rafter_kv.data.machine.steps import DECIDE
from rafter_kv.results import OK, Result
from rafter_kv.server.front_end.in_flight.reply_slot import Answers, CommandSource
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.front_end.overload.round_pace import INTERACTIVE_MEMBERS_MAX
from rafter_kv.server.transactions.copied_values import TOO_LARGE
from rafter_kv.server.transactions.planner import STEPS_AT_ONCE_MAX
from tests.kv.server.transactions.kit import Client, connected, script

COUNT = script("redis.call('incr', 'b') return redis.call('incr', 'a')", "a b")


def submit_at_once(client: Client, commands: list[list[bytes]]) -> list[Result]:
    """Submit each command as the transaction of another client."""
    answers: SimpleQueue[list[Result]] = SimpleQueue()
    slot = Answers(CommandSource(False), len(commands), answers.put)

    def submit() -> None:
        for position, command in enumerate(commands):
            step = Step(0, [*command], slot, position)
            client.front.coordinator.submit(Transaction(slot.connection, [step]))

    client.server.call(submit)
    return answers.get(timeout=60)


def test_a_script_that_stays_in_its_group_needs_no_transaction() -> None:
    with connected() as client:
        assert client.run(script("return redis.call('set', '{a}undeclared', 1)", "a")) == OK
        assert client.lanes.traffic == []


def test_a_script_that_leaves_its_group_takes_effect_once() -> None:
    with connected() as client:
        assert client.pipeline([*COUNT[:2], b"1", b"{b}"], "MGET a b") == [1, [b"1", b"1"]]


def test_transactions_that_share_keys_commit_together_and_in_order() -> None:
    with connected() as client:
        assert submit_at_once(client, [COUNT] * (INTERACTIVE_MEMBERS_MAX + 2)) == [
            *range(1, INTERACTIVE_MEMBERS_MAX + 3)
        ]
        assert len(client.requests(DECIDE)) == 2


def test_a_transaction_at_a_limit_does_not_fail_those_that_commit_with_it() -> None:
    with connected() as client:
        client.run([b"SET", b"c", random.Random(1).randbytes(2000)])
        client.lanes.bytes_max = 1000
        first, error, last = submit_at_once(client, [COUNT, [b"RENAME", b"c", b"a"], COUNT])
        assert (first, error, last) == (1, TOO_LARGE, 2)


@pytest.mark.slow
@pytest.mark.parametrize("groups", [1, 4])
def test_a_transaction_that_is_planned_in_slices_keeps_its_place(groups: int) -> None:
    deletions = [f"DEL k{number}" for number in range(STEPS_AT_ONCE_MAX)]
    with connected(groups) as client:
        lines = "SET k5 1", "MULTI", *deletions, "PING", "SELECT 1", "SET k5 2", "EXEC", "GET k5"
        *_, results, later = client.pipeline(*lines)
        deleted = [int(number == 5) for number in range(STEPS_AT_ONCE_MAX)]
        assert (results, later) == ([*deleted, "+PONG", "+OK", "+OK"], b"2")
