"""Limits, flags, rules and commands of scripts: the same at a leader and at the coordinator."""

from collections.abc import Iterator
from itertools import count

import pytest

from rafter_kv.data.script_requests import FUNCTION_KIND, SCRIPT_KIND
from rafter_kv.results import OK
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import parse_users
from tests.kv.server.transactions.kit import Client, connected, script

WRITES = "redis.call('incr', 'a') redis.call('incr', 'b') redis.call('publish', 'news', 'lost') "
STOPPED = "-ERR The script was stopped and has changed nothing: "


@pytest.fixture(params=[1, 4])
def client(request: pytest.FixtureRequest) -> Iterator[Client]:
    with connected(request.param) as client:
        yield client


def call(line: str) -> list[bytes]:
    return script("return redis.pcall(unpack(ARGV))", "a b", *line.encode().split())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("loop", "cpu_seconds", "reason"),
    [
        ("pcall(function() while true do end end)", 0.01, "client.script_cpu_seconds"),
        ("redis.pcall('set', 'c', ARGV[1])", 60, "wrote more than 64 MiB"),
    ],
    ids=["time", "bytes"],
)
def test_a_script_at_a_limit_changes_nothing_and_its_neighbours_run_once(
    client: Client, loop: str, cpu_seconds: float, reason: str
) -> None:
    client.front.coordinator.environment.cpu_seconds_max = cpu_seconds
    endless = script(f"{WRITES} while true do {loop} end", "", bytes(1 << 20))
    with Client(client.server) as listener:
        listener.run("SUBSCRIBE news")
        before, error, after = client.multi("INCR a", endless, "INCR a")
        assert (before, after, client.run("MGET a b c")) == (1, 2, [b"2", None, None])
        assert error.startswith(STOPPED)
        assert reason in error
        client.run(call("PUBLISH news kept"))
        assert listener.reply().endswith(b"kept\r\n")


@pytest.mark.slow
def test_a_script_that_runs_out_of_lua_memory_changes_nothing(client: Client) -> None:
    error = client.run(script(WRITES + "local s = ('x'):rep(1e6) while true do s = s .. s end"))
    assert "memory" in error
    assert client.run("DBSIZE") == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "reason"),
    [
        ("redis.call('del', unpack({}, 1, 8000))", "too many results to unpack"),
        ("unpack({}, 0, 2^31 - 1)", "too many results to unpack"),
        ("local t = {} for i = 1, 101 do t = {t} end return t", "more than 100 levels"),
        ("loadstring((' '):rep(2^20 + 1))()", "a chunk has at most 1 MiB"),
        ("local v = ('x'):rep(2^24) redis.call('xadd', 's', '*', v, v, v, v)", "entry exceeds"),
    ],
    ids=["unpack", "unpack of a huge range", "levels", "loadstring", "stream entry"],
)
def test_a_script_beyond_a_size_changes_nothing(client: Client, code: str, reason: str) -> None:
    assert reason in client.run(script(WRITES + code))
    assert client.run("DBSIZE") == 0


def test_a_script_that_catches_the_error_of_unpack_goes_on(client: Client) -> None:
    assert client.run(script(WRITES + "pcall(unpack, {}, 1, 8000) return 1")) == 1
    assert client.run("DBSIZE") == 2


def test_a_killed_script_changes_nothing(client: Client) -> None:
    environment, counts = client.front.coordinator.environment, list[int]()
    environment.now_seconds = count().__next__
    environment.log = lambda *_: counts.extend(map(environment.kill, (FUNCTION_KIND, SCRIPT_KIND)))
    error = client.run(script(WRITES + "redis.log(redis.LOG_WARNING, 'now') while true do end"))
    assert error.startswith("-ERR Script killed by user with SCRIPT KILL")
    assert (counts, client.run("DBSIZE")) == ([0, 1], 0)


def test_an_error_of_the_script_itself_keeps_its_writes_as_in_redis(client: Client) -> None:
    assert "mistake" in client.run(script(WRITES + "error('mistake')"))
    assert client.run("MGET a b") == [b"1", b"1"]


def test_at_maxmemory_only_a_script_whose_first_write_grows_is_refused(client: Client) -> None:
    client.run("MSET a 1 b 2 c 3")
    client.front.full_groups.update(client.front.groups)
    for refused in (call("SET a 5"), script("#!lua\nreturn 1", "a b"), "COPY a b REPLACE"):
        assert client.run(refused).startswith("-OOM")
    assert "OOM" in client.multi(call("DEL a"), "SET b 5")
    assert client.pipeline("RENAME a b", call("DEL b c")) == [OK, 2]
    assert client.run(script("redis.call('del', 'a') return redis.call('incr', 'b')")) == 1
    assert client.run(script("#!lua flags=allow-oom\nreturn redis.call('incr', 'b')", "a b")) == 2
    read = script("return redis.call('get', 'b')", "b")
    before, error, after = client.pipeline(read, "INCR b", read)
    assert (before, error[:4], after) == (b"2", "-OOM", b"2")


def test_blocking_commands_return_at_once(client: Client) -> None:
    lines = "BLPOP a b 0", "BZPOPMIN a b 0", "BLMOVE a b LEFT LEFT 0", "BLMPOP 0 2 a b LEFT"
    assert client.pipeline(*map(call, lines)) == [None] * 4
    assert client.pipeline("RPUSH b x", call("BRPOP a b 0")) == [1, [b"b", b"x"]]
    assert client.run(call("BLPOP a b -1")) == "-ERR timeout is negative"


def test_a_script_may_ask_about_the_server_and_publish_to_a_shard(client: Client) -> None:
    client.run("SET a 1")
    for line in ("WAIT 0 0", "MEMORY USAGE a", "ECHO x", "PING"):
        assert client.run(call(line)) == client.run(line)
    assert b"redis_version:" in client.run(call("INFO server"))
    for line in ("MULTI", "SUBSCRIBE x", "EVAL return 0", "SCRIPT FLUSH", "RAFTER.SCRIPT x"):
        assert client.run(call(line)).endswith("from script")
    with Client(client.server) as listener:
        listener.run("SSUBSCRIBE news")
        client.run(call("SPUBLISH news text"))
        assert listener.reply() == b"*3\r\n$8\r\nsmessage\r\n$4\r\nnews\r\n$4\r\ntext\r\n"


@pytest.mark.slow
def test_select_lasts_until_the_script_ends(client: Client) -> None:
    source = "redis.call('select', 1) for i = 1, 1000 do redis.call('rpush', 'a', i) end"
    replies = client.pipeline(script(source, "a"), call("LLEN a"), "SELECT 1", call("LLEN a"))
    assert replies == [None, 0, OK, 1000]


@pytest.mark.slow
def test_a_call_may_have_thousands_of_arguments(client: Client) -> None:
    words = " ".join(map(str, range(6000)))
    lines = f"RPUSH a {words}", f"ZADD b {words}", f"MSETNX {words}", f"DEL {words}"
    assert client.pipeline(*map(call, lines)) == [6000, 3000, 1, 3000]


@pytest.mark.parametrize(
    ("name", "head"), [(b"EVAL_RO", ""), (b"EVAL", "#!lua flags=no-writes,no-cluster\n")]
)
def test_a_read_only_script_cannot_write(client: Client, name: bytes, head: str) -> None:
    assert "read-only scripts" in client.run(script(head + WRITES, "a b", name=name))
    assert client.run("DBSIZE") == 0


def test_each_call_is_checked_against_the_rules_of_the_user(client: Client) -> None:
    rules = b"user ann on nopass ~a ~b &news +@all -del"
    client.front.clients.users = parse_users(rules, COMMANDS)
    assert client.run("AUTH ann any") == OK
    assert client.pipeline(*map(call, ("INCR a", "GET b", "PUBLISH news x"))) == [1, None, 0]
    for line in ("del a", "INCR c", "MGET a d", "PUBLISH other x", "SORT b GET *"):
        in_group = script("return redis.pcall(unpack(ARGV))", "a", *line.encode().split())
        replies = client.pipeline(call(line), "PING", in_group)[::2]
        for reply in [*replies, client.multi(in_group, "GET b")[0]]:
            assert reply.startswith("-ERR ACL failure in script"), line
    checks = "return {redis.acl_check_cmd('get', 'b'), redis.acl_check_cmd('incr', 'c')}"
    assert client.run(script(checks)) == [1, None]
