"""A script that cannot write runs as a read."""

import pytest

from rafter_kv.data.lua_runtime.runtime import load_script
from rafter_kv.data.state import scripts
from rafter_kv.results import OK
from rafter_kv.server.script_effects.reading_scripts import only_reads
from tests.kv.server.transactions.kit import Client, connected

GET = b"return redis.call('GET', KEYS[1])"


@pytest.mark.parametrize(
    "source",
    [
        GET,
        b"return 1",
        b'return redis.sha1hex(server . pcall ( "hget" , KEYS[1], 1)) .. redis.call("DBSIZE")',
        b"#!lua flags=no-writes\n" + GET,
    ],
)
def test_a_script_that_names_only_reads_cannot_write(source: bytes) -> None:
    assert only_reads(load_script(source))


@pytest.mark.parametrize(
    "source",
    [
        b"if ARGV[1] then redis.pcall('set', 'a', 1) end " + GET,
        b"redis.call(ARGV[1], 'a')",
        b"redis.call('GET' .. 'DEL', 'a')",
        b"redis.call('GET' and 'DEL', 'a')",
        b"redis.call --[[('GET',]] ('DEL', 'a')",
        b"redis --[[.log]] .call('DEL', 'a')",
        b"-- redis.\nredis.call('DEL', 'a')",
        b"local call = redis.call call('DEL', 'a')",
        b"local r = server r.call('DEL', 'a')",
        b"redis['call']('DEL', 'a')",
        b"_G['red' .. 'is'].call('DEL', 'a')",
        b"loadstring(ARGV[1])()",
        b"load(function() return table.remove(ARGV) end)()",
        b"redis.call('PUBLISH', 'a', 'b')",
        b"redis.call('SORT_RO', 'a')",
        b"#!lua\n" + GET,
    ],
)
def test_any_other_script_may_write(source: bytes) -> None:
    assert not only_reads(load_script(source))


def _loaded(client: Client, source: bytes) -> list[bytes]:
    return [b"EVALSHA", client.run([b"SCRIPT", b"LOAD", source]), b"1", b"a"]


def _was_logged(client: Client, *lines: str | list[bytes]) -> list[bool]:
    client.front.submitted.clear()
    client.pipeline(*lines)
    return [is_write for _, _, is_write in client.front.submitted]


def test_evalsha_of_such_a_script_is_not_logged_unless_a_command_follows() -> None:
    with connected(1) as client:
        read, write = _loaded(client, GET), _loaded(client, b"return redis.call('INCR', KEYS[1])")
        assert client.pipeline("SET a 1", write, read) == [OK, 2, b"2"]
        assert _was_logged(client, read) == [False]
        assert _was_logged(client, write) == [True]
        assert _was_logged(client, read, "SET a 1") == [True, True]
        assert client.pipeline("SCRIPT FLUSH", read)[1].startswith("-NOSCRIPT")


@pytest.mark.slow
def test_its_use_keeps_it_in_a_cache_that_is_full() -> None:
    with connected(1) as client:
        read = _loaded(client, GET)
        for number in range(scripts.SCRIPT_BYTES_MAX >> 19):
            _loaded(client, b"return %d --" % number + b"x" * (1 << 19))
            assert client.run(read) is None
