"""A connection's commands take effect in order, whatever their groups."""

import random

import pytest

from rafter_kv.data.machine.batch_rules import TRANSACTION_WITHOUT_MEMORY
from rafter_kv.data.machine.steps import DECIDE, HOLD
from rafter_kv.results import OK, OUT_OF_MEMORY
from rafter_kv.server.connection.command_order import AFTER_FAILURE
from rafter_kv.slot_table import MOVED
from tests.kv.server.transactions.kit import connected

LINES = (
    "INCR a", "INCR b", "SET c 1", "GET a", "GET b", "MGET a b c", "DEL a b", "EXISTS a c a",
    "MSET a 1 c 2", "MSET a", "MSET a 1 b", "MSETNX a 1 b 1", "RENAME a {a}2", "LPUSH a x",
    "SELECT 1", "SELECT 0", "MULTI", "EXEC", "EXEC", "PUBLISH news x", "DBSIZE", "WATCH a b",
    "SINTERCARD 9 a", "PING",
)  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("refusals", [0, 1])
def test_random_pipelines_reply_as_on_one_group_even_if_commits_are_refused(refusals: int) -> None:
    lines = random.Random(refusals).choices(LINES, k=1500)
    with connected(1) as one, connected(4) as four:
        for first in range(0, len(lines), 30):
            four.lanes.refusals[DECIDE] = [MOVED] * refusals
            assert four.pipeline(*lines[first : first + 30]) == one.pipeline(
                *lines[first : first + 30]
            )


@pytest.mark.slow
def test_random_pipelines_of_consumers_reply_as_on_one_group() -> None:
    templates = (
        "XADD # 1-* f v", "xgroup create # g 0 MKSTREAM", "XGROUP DELCONSUMER # g c", "DEL #",
        "XREADGROUP GROUP g c STREAMS # >", "xread STREAMS # 0", "XREAD STREAMS a b 0 0",
        "XREAD COUNT x STREAMS # 0", "XGROUP CREATE #", "XGROUP HELP", "XINFO GROUPS #",
        "SELECT 1", "SELECT 0", "PUBLISH news x",
    )  # fmt: skip
    draw = random.Random(1)
    with connected(1) as one, connected(4) as four:
        for _ in range(20):
            lines = [each.replace("#", draw.choice("ab")) for each in draw.choices(templates, k=30)]
            assert four.pipeline(*lines) == one.pipeline(*lines)


def test_the_commands_of_a_consumer_do_not_wait_for_each_other() -> None:
    with connected() as client:
        client.front.hold()
        client.post("XADD a 1 f v")
        client.post("XGROUP CREATE a g $")
        client.post("XREADGROUP GROUP g c STREAMS a >")
        assert client.front.pending_count == 3
        client.server.call(client.front.release)
        assert client.replies(3)[:2] == [b"1-0", OK]


def test_a_pipeline_over_several_groups_is_one_commit() -> None:
    with connected() as client:
        replies = client.pipeline("SET a 1", "RPUSH b x", "MULTI", "INCR a", "INCR c", "EXEC")
        assert replies == [OK, 1, OK, "+QUEUED", "+QUEUED", [2, 1]]
        assert len(client.requests(DECIDE)) == 1
        assert not client.front.submitted


def test_a_command_waits_for_earlier_ones_only_if_they_went_to_another_group() -> None:
    with connected() as client:
        client.front.hold()
        for line in ("SET a 1", "INCR a", "SET b 1", "INCR a"):
            client.post(line)
        assert (client.front.pending_count, client.lanes.traffic) == (2, [])
        client.server.call(client.front.release)
        assert client.replies(4) == [OK, 2, OK, 3]


def test_writes_that_wait_behind_an_unknown_outcome_are_refused() -> None:
    with connected() as client:
        front = client.front
        front.failure, front.failing_groups = "-TIMEOUT unknown", {front.group_of(b"a")}
        front.hold()
        for line in ("SET a 1", "RPUSH b a", "LLEN b"):
            client.post(line)
        client.server.call(front.release)
        assert client.replies(3) == [front.failure, AFTER_FAILURE, 0]
        assert client.run("RPUSH b a") == 1


def test_at_maxmemory_only_the_commands_that_add_data_are_refused() -> None:
    with connected() as client:
        client.run("SET a 1")
        client.front.full_groups = {client.front.group_of(b"b")}
        client.lanes.refusals[HOLD] = [TRANSACTION_WITHOUT_MEMORY]
        replies = client.pipeline("DEL a", "SET b 1", "MSET a 2 b 2", "GET a")
        assert replies == [1, OUT_OF_MEMORY, OUT_OF_MEMORY, None]


def test_with_order_per_group_only_multi_key_commands_are_transactions() -> None:
    with connected() as client:
        client.front.limits = client.front.limits._replace(orders_across_groups=False)
        assert client.pipeline("SET a 1", "SET b 1", "DEL a b", "GET a") == [OK, OK, 2, None]
        assert (len(client.requests(DECIDE)), len(client.front.submitted)) == (1, 3)


def test_a_writing_subcommand_behind_a_barrier_does_not_follow_a_failed_write() -> None:
    with connected() as client:
        client.run("XGROUP CREATE b g 0 MKSTREAM")
        front = client.front
        front.failure, front.failing_groups = "-TIMEOUT unknown", {front.group_of(b"a")}
        replies = client.pipeline("SET a 1", "OBJECT ENCODING c", "XGROUP DESTROY b g")
        assert "nothing was executed" in str(replies[-1])
        assert client.pipeline("XGROUP DESTROY b g") == [1]
