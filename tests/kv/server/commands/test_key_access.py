import pytest

from rafter_core.slices import STEPS_PER_SLICE, finish
from rafter_kv.server.commands.permissions import checking, why_forbidden
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import RulesError, described, parse_user, parse_users

SAVED_BY_REDIS = (
    b"user app on sanitize-payload "
    b"#30c952fab122c3f9759f02a6d95c3758b246b4fee239957b2d4fee46e26170c4 %R~r:* %W~w:* ~a:* "
    b"resetchannels +@all -debug -module|load -select +select|0 "
    b"(~o:* resetchannels &c -@all +get)\n"
    b"user default on nopass sanitize-payload ~* &* +@all\n"
)
ALLOWED = "GET r:,SET w: GET,STRLEN w:,COPY r: w:,SUNIONSTORE w: r: a:,INCR a:,GET o:,SELECT 0"
REFUSED = "GET w:,SET r: 1,SET w: 1 get,COPY w: a:,RENAME r: a:,LPOP w:,DEL o:,TYPE x,SELECT 1"


@pytest.mark.parametrize("text", f"{ALLOWED},{REFUSED}".split(","))
def test_a_file_of_redis_keeps_its_meaning_when_replicated_or_sent_with_a_script(text: str) -> None:
    users = parse_users(SAVED_BY_REDIS, COMMANDS)
    name, *rules = users[b"app"].packed_rules.split(b" ")
    copies = parse_users(described(users[name]), COMMANDS)[name], parse_user(name, rules, COMMANDS)
    command = text.encode().split()
    for user in (users[name], *copies):
        is_allowed = why_forbidden(user, COMMANDS[command[0]], command) is None
        assert is_allowed == (text in ALLOWED.split(","))


@pytest.mark.parametrize("rule", [b"-flushal", b"(+get", b"(>pw)", b"(~a) +get)", b"%X~a", b"%~a"])
def test_a_mistyped_rule_is_refused(rule: bytes) -> None:
    with pytest.raises(RulesError):
        parse_user(b"app", [rule], COMMANDS)


def may(rule: bytes, text: str) -> bool:
    user, command = parse_user(b"app", [b"+@all", *rule.split()], COMMANDS), text.encode().split()
    forbidden = why_forbidden(user, COMMANDS[command[0]], command)
    assert finish(checking(user, COMMANDS[command[0]], command)) == forbidden
    return forbidden is None


def test_a_json_filter_that_compares_needs_read_access() -> None:
    many = "MSET" + " j $ 1" * STEPS_PER_SLICE + " k % 1"
    for form in ("SET k % 1 XX", "MERGE k % 1", "DEL k %", "FORGET k %", "CLEAR k %", many):
        for path in ("$[?(@.pin>5)]", ".a[0,?@>5]", r"""$['\'"'][?@=='x']""", r"$['\\'][?@<1]"):
            text = "JSON." + form.replace("%", path)
            assert [may(rule, text) for rule in (b"%W~*", b"%R~*", b"~?")] == [False, False, True]
        for path in ("$", "$..a[*]", "$[?(@.a&&!@['<'])]", "$['why?']", r'$["\"[?"]'):
            assert may(b"%W~*", "JSON." + form.replace("%", path))


def test_the_sizes_of_json_values_need_read_access() -> None:
    assert not may(b"%W~*", "JSON.DEBUG MEMORY k $.pin")
    assert may(b"%R~*", "JSON.DEBUG MEMORY k $.pin")
    assert not may(b"%W~*", "JSON.DEBUG MEMORY k")


def test_a_json_filter_needs_read_access_only_to_its_own_key() -> None:
    for count in (1, STEPS_PER_SLICE):
        text = "JSON.MSET" + " log $ 1" * count + " own $[?@>5] 1"
        assert may(b"%W~log ~own", text)
        assert not may(b"~log %W~own", text)
        assert not may(b"%R~log ~own", text)
