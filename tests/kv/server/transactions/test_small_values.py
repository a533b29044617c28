"""Scripts use copies of small values, and get the results that the leaders would give."""

import pytest

from rafter_kv.data.script_requests import CALL, OPEN
from tests.kv.random_commands import random_lists
from tests.kv.server.transactions.kit import connected, script

ADD_JOB = script(
    "local job = 'job:' .. redis.call('incr', 'a') "
    "for field = 1, 8 do redis.call('hset', job, field, 'x') end "
    "redis.call('lpush', 'b', job) return redis.call('hlen', job)",
    "a b",
)
RUN_ALL = """
local replies, at = {}, 1
while at <= #ARGV do
    replies[#replies + 1] = {redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))}
    at = at + ARGV[at] + 1
end
return replies
"""


def test_round_trips_do_not_grow_with_the_calls_or_with_new_keys() -> None:
    with connected(2) as client:
        assert client.pipeline(*[ADD_JOB] * 30, "LLEN b", "HLEN job:30") == [*[8] * 30, 30, 8]
        assert len(client.requests(CALL)) <= 4


def test_a_key_that_was_wrongly_taken_for_new_makes_the_commit_start_again() -> None:
    with connected(2) as client:
        client.run("HSET job:3 other field")
        assert client.pipeline(*[ADD_JOB] * 5, "LLEN b") == [8, 8, 9, 8, 8, 5]
        assert len({head[1] for _, head in client.requests(OPEN)}) == 2


@pytest.mark.slow
@pytest.mark.parametrize("change", ["'rename','b','a'", "'flushall'", "'move','a',1", "'spop','a'"])
def test_a_copy_is_not_used_after_another_command_has_changed_its_key(change: str) -> None:
    source = f"redis.call('scard','a') redis.call({change}) return redis.call('sismember','a',1)"
    with connected() as client:
        assert client.pipeline("SADD a 1", "SADD b 2", script(source, "a b"))[2] == 0


@pytest.mark.slow
def test_random_scripts_have_the_same_results_with_and_without_copies() -> None:
    with connected(1) as without, connected(4) as copying:
        for commands in random_lists(1, 60):
            kept = [each for each in commands if _is_repeatable(each)]
            words = [word for each in kept for word in (b"%d" % len(each), *each)]
            without.lanes.fixed_ms = copying.lanes.fixed_ms = without.lanes.now_ms() + 700
            line = script(RUN_ALL, "a b", *words)
            assert copying.run(line) == without.run(line)


def _is_repeatable(command: tuple[bytes, ...]) -> bool:
    name = command[0].upper()
    return b"RAND" not in name and name not in (b"SPOP", b"MEMORY", b"SCAN", b"KEYS")
