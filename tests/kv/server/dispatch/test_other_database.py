from rafter_kv.server.dispatch.relayed_groups import OtherDatabase
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient


class IdleFrontEnd(FakeFrontEnd):
    """Executes nothing."""

    def _schedule(self) -> None:
        pass


def test_each_command_gets_the_mark_of_the_database() -> None:
    front_end = IdleFrontEnd(2)
    other = OtherDatabase(front_end, 7)
    assert other.groups == front_end.groups
    assert other.cluster_view() == front_end.cluster_view()
    command, commands = [b"GET", b"a"], [[b"SET", b"a", b"1"], [b"SET", b"b", b"1"]]
    other.submit(1, command, False, Replies(CommandSource(False), 1), 0)
    other.submit_together(2, commands, True, Replies(CommandSource(False), 2), 0)
    assert command == [b"@7", b"GET", b"a"]
    assert [each[0] for each in commands] == [b"@7", b"@7"]


def test_a_connection_works_in_the_database_that_it_has_selected() -> None:
    with serving(FakeFrontEnd(4)) as server, RawClient(server.port) as client:
        client.send(b"SET a 0\r\nSELECT 3\r\nGET a\r\nMSET a 3 b{a} 3\r\nSELECT 0\r\nGET a\r\n")
        replies = [client.reply() for _ in range(6)]
        assert replies == [
            b"+OK\r\n",
            b"+OK\r\n",
            b"$-1\r\n",
            b"+OK\r\n",
            b"+OK\r\n",
            b"$1\r\n0\r\n",
        ]
        client.command(b"SELECT", b"3")
        assert client.command(b"DBSIZE") == b":2\r\n"
        assert (
            client.command(b"MGET", b"a", b"x", b"b{a}") == b"*3\r\n$1\r\n3\r\n$-1\r\n$1\r\n3\r\n"
        )
        assert client.command(b"KEYS", b"a") == b"*1\r\n$1\r\na\r\n"
        assert b"db=3" in client.command(b"CLIENT", b"INFO")
        assert client.command(b"RESET") == b"+RESET\r\n"
        assert client.command(b"GET", b"a") == b"$1\r\n0\r\n"
        assert client.command(b"SELECT", b"16") == b"-ERR DB index is out of range\r\n"
