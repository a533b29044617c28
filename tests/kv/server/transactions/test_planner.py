"""Each transaction gets the cheapest method that can execute it."""

import pytest

from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.transactions.planner import Method, plan
from rafter_kv.slot_table import initial_table


@pytest.mark.parametrize(
    ("lines", "groups", "method", "is_plain"),
    [
        ("SET a 1,RENAME a b,EVAL x 0", 1, Method.SINGLE_GROUP, True),
        ("FLUSHALL", 1, Method.SINGLE_GROUP, False),
        ("SET a 1,RENAME a {a}b", 4, Method.SINGLE_GROUP, True),
        ("SET a 1,EVAL x 0", 4, Method.SINGLE_GROUP, False),
        ("GET a,MGET b c", 4, Method.VERSIONED_READ, False),
        ("GET a,DEL b c", 4, Method.STATIC_COMMIT, False),
        ("RENAME a b", 4, Method.INTERACTIVE_COMMIT, False),
        ("SET a 1,EVAL x 1 b", 4, Method.INTERACTIVE_COMMIT, False),
    ],
)
def test_the_method_follows_from_commands_and_groups(
    lines: str, groups: int, method: Method, is_plain: bool
) -> None:
    slot = Replies(CommandSource(False), 0)
    steps = [Step(0, line.encode().split(), slot, 0) for line in lines.split(",")]
    chosen = plan(Transaction(slot.connection, steps), initial_table(groups))
    assert (chosen.method, chosen.is_plain) == (method, is_plain)
