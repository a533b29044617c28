"""SCRIPT and FUNCTION over several groups. What single groups answer: tests/kv/data/lua_runtime."""

from collections.abc import Iterator

import pytest

from rafter_kv.data.state.scripts import script_name
from tests.kv.fake_front_end import FakeServer, serving
from tests.support.raw_client import RawClient

SCRIPT = b"return redis.call('set',KEYS[1],ARGV[1])"
NAME = script_name(SCRIPT)
LIBRARY = b"#!lua name=lib\nredis.register_function('f', function(keys) return keys[1] end)"


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving() as running:
        yield running


def test_a_script_that_was_loaded_runs_in_every_group(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        assert client.command(b"SCRIPT", b"LOAD", SCRIPT) == b"$40\r\n" + NAME + b"\r\n"
        for key in (b"a", b"b", b"c", b"d", b"e", b"f"):
            assert client.command(b"EVALSHA", NAME.upper(), b"1", key, b"v") == b"+OK\r\n"
            assert client.command(b"GET", key) == b"$1\r\nv\r\n"
        assert client.command(b"SCRIPT", b"FLUSH", b"SYNC") == b"+OK\r\n"
        reply = client.command(b"EVALSHA", NAME, b"1", b"a", b"v")
        assert reply == b"-NOSCRIPT No matching script. Please use EVAL.\r\n"


def test_a_script_exists_if_any_group_has_it(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        assert client.command(b"SCRIPT", b"EXISTS", NAME, b"x") == b"*2\r\n:0\r\n:0\r\n"
        assert client.command(b"EVAL", SCRIPT, b"1", b"a", b"v") == b"+OK\r\n"
        assert client.command(b"SCRIPT", b"EXISTS", NAME, b"x") == b"*2\r\n:1\r\n:0\r\n"


def test_a_script_may_have_keys_of_several_groups(server: FakeServer) -> None:
    script = b"redis.call('set',KEYS[1],1) redis.call('set',KEYS[2],2) return 'done'"
    with RawClient(server.port) as client:
        assert client.command(b"EVAL", script, b"2", b"a", b"b") == b"$4\r\ndone\r\n"
        assert client.command(b"MGET", b"a", b"b") == b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n"
        name = script_name(script)
        assert client.command(b"EVALSHA", name, b"2", b"a", b"b") == b"$4\r\ndone\r\n"


def test_a_library_works_in_every_group(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        assert client.command(b"FUNCTION", b"LOAD", LIBRARY) == b"$3\r\nlib\r\n"
        for key in (b"a", b"b", b"c"):
            assert client.command(b"FCALL", b"f", b"1", key) == b"$1\r\n" + key + b"\r\n"
        assert client.command(b"FUNCTION", b"DELETE", b"lib") == b"+OK\r\n"
        assert client.command(b"FCALL", b"f", b"1", b"a") == b"-ERR Function not found\r\n"


def test_kill_says_so_if_no_script_is_running(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        for name in (b"SCRIPT", b"FUNCTION"):
            reply = client.command(name, b"KILL")
            assert reply == b"-NOTBUSY No scripts in execution right now.\r\n"


def test_scripts_are_commands_of_transactions(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"MULTI")
        assert client.command(b"EVAL", SCRIPT, b"1", b"a", b"v") == b"+QUEUED\r\n"
        assert client.command(b"GET", b"a") == b"+QUEUED\r\n"
        assert client.command(b"EXEC") == b"*2\r\n+OK\r\n$1\r\nv\r\n"
