"""RAFTER.IMAGEPART, RAFTER.LOGPART and RAFTER.SNAPSHOTPART, as clients use them."""

from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import parse_users
from tests.kv.fake_front_end import serving
from tests.support.raw_client import RawClient


def test_a_part_is_asked_for_by_name_group_node_and_offset() -> None:
    with serving() as server, RawClient(server.port) as client:
        reply = client.command(b"RAFTER.IMAGEPART", b"name", b"2", b"3", b"40")
        assert reply == b"*5\r\n$5\r\nimage\r\n$4\r\nname\r\n:40\r\n:2\r\n:3\r\n"
        for words in (b"x 3 40", b"2 x 40", b"2 3 x"):
            reply = client.command(b"RAFTER.IMAGEPART", b"name", *words.split())
            assert reply == b"-ERR value is not an integer or out of range\r\n"


def test_a_backup_needs_read_access_to_all_keys() -> None:
    with serving() as server, RawClient(server.port) as client:
        users = parse_users(b"user some on nopass ~some* +@all", COMMANDS)
        server.call(lambda: server.front_end.clients.use_users(users))
        assert client.command(b"AUTH", b"some", b"any") == b"+OK\r\n"
        reply = client.command(b"RAFTER.IMAGEPART", b"name", b"2", b"3", b"0")
        assert reply.startswith(b"-NOPERM A backup contains all keys")
