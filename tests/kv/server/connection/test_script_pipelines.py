"""Scripts in a pipeline keep their order with all other commands."""

import random

import pytest

from rafter_kv.data.machine.steps import DECIDE
from rafter_kv.results import OK
from tests.kv.server.transactions.kit import Line, connected, script

SOURCE = "return redis.call('incr', ARGV[1]) .. redis.call('incr', ARGV[2])"
BOTH = script(SOURCE, "a b", b"a", b"b")


@pytest.mark.slow
def test_random_pipelines_have_the_same_replies_on_one_group_and_on_four() -> None:
    lines: list[Line] = [
        *(script(SOURCE, keys, b"a", key) for keys in ("", "a", "b c") for key in (b"a", b"b")),
        script("return redis.call('get', 'b')", "a", name=b"eval_ro"),
        "incr a", "INCR b", "GET b", "MGET a b", "DEL a b", "RENAME a b", "MOVE a 1", "SELECT 1",
        "SELECT 0", "PING", "GET", "UNKNOWN", "EVAL x", "EVAL x 9", "EVAL x x", "EVAL x 1 a",
        "FCALL f -1", "EVALSHA x 1 b", "OBJECT ENCODING a", "MULTI", "EXEC", "EXEC", [b""],
    ]  # fmt: skip
    chosen = random.Random(1).choices(lines, k=600)
    with connected(1) as one, connected(4) as four:
        assert four.pipeline(*chosen) == one.pipeline(*chosen)


def test_scripts_that_were_read_together_share_a_commit() -> None:
    with connected() as client:
        assert client.pipeline(BOTH, "SET b 5", BOTH, "GET b") == [b"11", OK, b"26", b"6"]
        assert len(client.requests(DECIDE)) == 1


def test_a_failed_commit_is_the_reply_of_each_command_in_it() -> None:
    with connected() as client:
        error = "-CLUSTERDOWN no leader"
        client.lanes.refusals[DECIDE] = [error]
        assert client.pipeline(BOTH, "SET b 5", BOTH, "GET b") == [error, error, error, None]


def test_an_error_of_a_script_is_not_taken_for_an_outage() -> None:
    for groups in (1, 4):
        with connected(groups) as client:
            for text in ("TIMEOUT of a job", "CLUSTERDOWN elsewhere", "RAFTER.MOVED x"):
                failing = script(f"return redis.error_reply('{text}')", "a")
                assert client.pipeline(failing, "SET b 1", "PUBLISH c x") == [f"-{text}", OK, 0]
