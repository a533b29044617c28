"""Which commands count as progress, and what a script gains by it."""

from itertools import count

import pytest

from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.server.script_effects.script_run import Progress
from tests.kv.server.script_effects.kit import State
from tests.kv.server.transactions.kit import connected, script

ROUNDS = 100


def last_progress(body: str) -> int:
    """Return the last round of a loop that makes progress; `#` stands for its number."""
    state, progress, last = State(), Progress(), -1
    for number in range(ROUNDS):
        state.run([b"HSET", b"old%d" % number, b"f", b"v"])
        state.run([b"RPUSH", b"list", b"%d" % number])
    for number in range(ROUNDS):
        for line in body.replace("#", str(number)).encode().split(b","):
            command = line.split()
            spec = DATA_COMMANDS[command[0]]
            progress.note(0, spec, command, state.run(command))
        last = number if progress.take() else last
    return last


@pytest.mark.parametrize(
    "body", ["HGET old# f", "HGET old# none,DEL old# none#", "RPOP list", "RPOPLPUSH list other"]
)
def test_working_through_existing_data_is_progress(body: str) -> None:
    assert last_progress(body) == ROUNDS - 1


@pytest.mark.parametrize(
    "body",
    [
        "INCR n",
        "HGET old0 f",
        "SET new# 1,GET new#,DEL new#",
        "RPUSH list x,LPOP list",
        "RPOPLPUSH list list",
        "RENAME old0 other,RENAME other old0",
        "GET no#,TTL noo#,TYPE nooo#,HMGET n#a f,HSCAN n#b 0,HGETALL n#c,DEL n#d",
    ],
)
def test_a_loop_that_could_go_on_for_ever_stops_making_progress(body: str) -> None:
    assert last_progress(body) < ROUNDS // 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("step", "total_seconds", "setting"),
    [
        ("'rpop', 'a'", 1e6, ""),
        ("'llen', 'a'", 1e6, "script_cpu"),
        ("'rpop', 'a'", 0, "script_cpu"),
    ],
)
def test_only_progress_extends_the_time_limit(
    step: str, total_seconds: float, setting: str
) -> None:
    with connected(1) as client:
        client.run("RPUSH a" + " x" * 20_000)
        environment, ticks = client.front.coordinator.environment, count()
        environment.cpu_seconds_max, environment.total_cpu_seconds_max = 1, total_seconds
        environment.now_seconds = lambda: float(next(ticks))  # a second passes in each pause
        reply = client.run(script(f"for _ = 1, 20000 do redis.call({step}) end return 1", "a"))
        assert setting in reply if setting else reply == 1


WALK = "local c = '0' repeat c = redis.call(%s)[1] until c == '0'"


def run_slowly(body: str) -> object:
    """Run a script on 6,000 keys and a large hash. A second passes in each of its pauses."""
    with connected(1) as client:
        for start in range(0, 6000, 500):
            pairs = "".join(f" {{a}}{number} v" for number in range(start, start + 500))
            client.run("MSET" + pairs)
            client.run("HSET hash" + pairs)
        environment, ticks = client.front.coordinator.environment, count()
        environment.cpu_seconds_max, environment.total_cpu_seconds_max = 1, 1e6
        environment.now_seconds = lambda: float(next(ticks))
        return client.run(script(f"{body} return 1", "hash"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "body",
    [
        WALK % "'scan', c, 'count', 1",
        WALK % "'scan', c, 'match', 'none*', 'count', 1",
        "for i = 1, 2 do " + WALK % "'scan', c, 'match', '*' .. i, 'count', 1" + " end",
        WALK % "'hscan', 'hash', c, 'count', 1",
    ],
)
def test_a_walk_with_a_cursor_extends_the_time_limit(body: str) -> None:
    assert run_slowly(body) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "body",
    [
        "redis.call('scan', 0)",
        "redis.call('scan', i)",
        "redis.call('scan', 0, 'match', i)",
        "redis.call('keys', 'none')",
        WALK % "'scan', c, 'count', 1000 + i",
        WALK % "'hscan', 'hash', c",
    ],
)
def test_an_endless_walk_is_stopped(body: str) -> None:
    assert "script_cpu_seconds" in str(run_slowly(f"for i = 1, math.huge do {body} end"))


@pytest.mark.slow
@pytest.mark.parametrize("free_bytes", [1 << 20, 1 << 30])
def test_a_script_may_hold_and_write_more_data_while_memory_is_free(free_bytes: int) -> None:
    hold = "local t = {} for i = 1, 100 do t[i] = redis.call('getrange', 'a', 0, 2^20 + i) end"
    write = "for i = 1, 66 do redis.call('set', 'b', ARGV[1]) end"
    with connected(1) as client:
        client.front.coordinator.environment.free_bytes = lambda: free_bytes
        client.run([b"SET", b"a", bytes(2 << 20)])
        held, written = (client.run(script(x, "a", bytes(1 << 20))) for x in (hold, write))
        if free_bytes == 1 << 30:
            assert (held, written) == (None, None)
        else:
            assert "MB of memory" in held
            assert "no memory for more" in written
        own = "local t = {} for i = 1, 200 do t[i] = ARGV[1] .. i end"
        assert "96 MB of memory" in client.run(script(own, "a", bytes(1 << 20)))
