"""Each transaction gets the cheapest method that can execute it."""

import pytest

from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.transactions.planner import Method, plan
from rafter_kv.slot_table import initial_table


@pytest.mark.parametrize(
    ("lines", "groups", "level", "method", "is_plain"),
    [
        ("SET a 1,RENAME a b,EVAL x 0", 1, 3, Method.SINGLE_GROUP, True),
        ("FLUSHALL", 1, 3, Method.SINGLE_GROUP, False),
        ("SET a 1,RENAME a {a}b", 4, 3, Method.SINGLE_GROUP, True),
        ("SET a 1,EVAL x 0", 4, 3, Method.SINGLE_GROUP, False),
        ("GET a,MGET b c", 4, 3, Method.VERSIONED_READ, False),
        ("GET a,MGET b c", 4, 1, Method.STATIC_COMMIT, False),
        ("GET a,DEL b c", 4, 3, Method.STATIC_COMMIT, False),
        ("RENAME a b", 4, 3, Method.INTERACTIVE_COMMIT, False),
        ("SET a 1,EVAL x 1 b", 4, 3, Method.INTERACTIVE_COMMIT, False),
    ],
)
def test_the_method_follows_from_commands_groups_and_level(
    lines: str, groups: int, level: int, method: Method, is_plain: bool
) -> None:
    slot = Replies(CommandSource(False), 0)
    steps = [Step(0, line.encode().split(), slot, 0) for line in lines.split(",")]
    chosen = plan(Transaction(slot.connection, steps), initial_table(groups), level)
    assert (chosen.method, chosen.is_plain) == (method, is_plain)
