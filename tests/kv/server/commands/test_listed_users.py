"""Users are parsed when they are needed."""

from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import ListedUsers, parse_user
from rafter_kv.server.front_end.acl.user import User
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient


def test_only_users_in_use_are_parsed_and_again_only_after_a_change() -> None:
    parsed: list[bytes] = []

    def parse(line: bytes) -> User:
        _, name, *rules = line.split()
        parsed.append(name)
        return parse_user(name, rules, COMMANDS)

    lines = {name: b"user %b on nopass +@all" % name for name in (b"a", b"b", b"c")}
    front_end, users = FakeFrontEnd(1), ListedUsers(lines, parse)
    front_end.clients.use_users(users)
    with serving(front_end) as server, RawClient(server.port) as client:
        assert lines[b"c"] in client.command(b"ACL", b"LIST")
        assert client.command(b"ACL", b"USERS").startswith(b"*4")
        assert b"nopass" in client.command(b"ACL", b"GETUSER", b"a")
        assert client.command(b"AUTH", b"b", b"x") == b"+OK\r\n"
    changed = users.with_lines({b"a": lines[b"a"], b"b": b"user b off"})
    assert (changed[b"a"].is_on, changed[b"b"].is_on, changed.get(b"c")) == (True, False, None)
    assert parsed == [b"a", b"b", b"b"]
