"""What becomes of the tokens is in server_commands/test_transactions.py."""

import pytest

from rafter_kv.server.transactions import watching
from tests.kv.fake_front_end import serving
from tests.support.raw_client import RawClient, request


def test_each_group_is_asked_once_and_later_commands_wait() -> None:
    keys = [b"%d" % number for number in range(40)]
    with serving() as server, RawClient(server.port) as client:
        client.send(request(b"WATCH", *keys, *keys) + request(b"MULTI") + request(b"EXEC"))
        assert [client.reply() for _ in range(2)] == [b"+OK\r\n"] * 2
        assert client.reply() == b"*0\r\n"
        asked = [command for _, command, _ in server.front_end.submitted]
        assert [command[0] for command in asked] == [b"RAFTER.WATCH"] * 8  # by EXEC too
        assert sorted(key for command in asked[:4] for key in command[1:]) == sorted(keys)


@pytest.mark.interpreted
def test_the_keys_of_a_connection_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watching, "KEYS_MAX", 2)
    with serving() as server, RawClient(server.port) as client:
        assert client.command(b"WATCH", b"a", b"b") == b"+OK\r\n"
        assert client.command(b"WATCH", b"a", b"b") == b"+OK\r\n"
        refusal = b"-ERR too many watched keys: the limit is 2\r\n"
        assert client.command(b"WATCH", b"c") == refusal
        assert client.command(b"UNWATCH") == b"+OK\r\n"
        assert client.command(b"WATCH", b"c") == b"+OK\r\n"
