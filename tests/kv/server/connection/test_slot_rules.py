"""Commands that fit no run wait for those before them."""

import pytest

from rafter_kv.results import is_error
from rafter_kv.server.connection.command_order import AFTER_FAILURE
from tests.kv.server.transactions.kit import connected


@pytest.mark.parametrize(
    "lines",
    [
        "OBJECT ENCODING b",
        "WATCH b",
        "DBSIZE",
        "XREAD STREAMS b {b}2 0 0",
        "MULTI,GET b,EXEC",
        "SADD b" + " x" * 300,
    ],
    ids=lambda lines: lines[:5],
)
def test_no_command_overtakes_one_for_another_group(lines: str) -> None:
    with connected() as client:
        client.front.hold()
        client.post("SET a 1", *lines.split(","), "SET c 1")
        assert (client.front.pending_count, client.lanes.traffic) == (1, [])
        client.server.call(client.front.release)
        assert not any(map(is_error, client.replies(3 + lines.count(","))))


@pytest.mark.parametrize("line", ["XGROUP CREATE b g $ MKSTREAM", "XREAD STREAMS b 0"])
def test_a_stream_command_that_fits_a_run_overtakes_none_either(line: str) -> None:
    with connected() as client:
        client.front.hold()
        for each in ("SET a 1", line, "SET c 1"):
            client.post(each)
        assert (client.front.pending_count, client.lanes.traffic) == (1, [])
        client.server.call(client.front.release)
        assert not any(map(is_error, client.replies(3)))


def test_after_an_unknown_outcome_the_waiting_writes_and_transactions_are_refused() -> None:
    with connected() as client:
        front = client.front
        front.failure, front.failing_groups = "-TIMEOUT unknown", {front.group_of(b"a")}
        replies = client.pipeline("SET a 1", "MULTI", "MSET b 1", "EXEC", "INCR b", "GET b")
        assert replies[3].startswith("-EXECABORT")
        assert replies[4:] == [AFTER_FAILURE, None]
