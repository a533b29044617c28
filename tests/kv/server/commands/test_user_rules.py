import random
from pathlib import Path
from typing import Any

import pytest

from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.server.commands import user_rules
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import (
    RulesError,
    described,
    edited_line,
    parse_user,
    parse_users,
)
from rafter_kv.server.front_end.acl.user import READ, READ_WRITE, WRITE, User, digest_of
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis, running_redis_cluster
from tests.support.tools import CURRENT_SERVERS, need_tool


def user(rules: str) -> User:
    return parse_user(b"bob", rules.encode().split(), COMMANDS)


def test_a_new_user_may_do_nothing() -> None:
    nobody = user("")
    assert not nobody.is_on
    assert nobody.commands == frozenset()
    assert nobody.matches_key is not None
    assert not nobody.matches_key(b"key", 0)
    assert described(nobody) == b"user bob off -@all"


def test_command_rules_apply_in_order() -> None:
    allowed = user("+@read -get +config|get +client -client|kill").commands
    assert allowed is not None
    assert {b"STRLEN", b"CONFIG|GET", b"CLIENT|ID"} <= allowed
    assert not {b"GET", b"SET", b"CONFIG|SET", b"CLIENT|KILL"} & allowed
    without = user("+@all -@dangerous").commands
    assert without is not None
    assert b"SET" in without
    assert b"FLUSHALL" not in without
    assert user("+@all").commands is None
    assert user("-get allcommands").commands is None


def test_keys_and_channels_have_patterns() -> None:
    bob = user("~app:* ~a &news*")
    assert bob.matches_key is not None
    assert bob.matches_channel is not None
    assert [bob.matches_key(key, 0) for key in (b"app:1", b"a", b"b")] == [True, True, False]
    assert [*map(bob.matches_channel, (b"news1", b"x"))] == [True, False]
    assert user("~x allkeys &*").matches_key is None


@pytest.mark.parametrize("rule", ["blah", "+@nope", "+nope", "+config|nope", ">", "#12", "~"])
def test_an_invalid_rule_is_refused(rule: str) -> None:
    with pytest.raises(RulesError, match="there is no"):
        user(rule)


def test_a_list_has_a_user_in_each_line() -> None:
    users = parse_users(b"# people\n\nuser bob on >secret ~* +@all\r\nuser eve off\n", COMMANDS)
    assert [*users] == [b"bob", b"eve"]
    assert users[b"bob"].accepts(b"secret")


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (b"bob on", "line 1: it does not begin with `user`"),
        (b"user", "line 1: it does not begin with `user`"),
        (b"\nuser default (+get", "line 2: a selector lacks its"),
        (b"user bob on\nuser bob off", "line 2: the user 'bob' is there twice"),
        (b"user bob #secret", r"line 1: there is no rule \(not shown\)"),
    ],
)
def test_a_wrong_list_is_refused_with_its_line_and_without_passwords(
    text: bytes, reason: str
) -> None:
    with pytest.raises(RulesError, match=reason):
        parse_users(text, COMMANDS)


@pytest.mark.slow
def test_redis_and_rafter_read_each_others_lists(tmp_path: Path) -> None:
    rules = b"on >pw ~app:* &news* +@read +config|get -get"
    ours = described(parse_user(b"bob", rules.split(), COMMANDS))
    assert digest_of(b"pw") in ours
    with running_redis_cluster(tmp_path) as port, RawClient(port) as redis:
        assert redis.command(b"ACL", b"SETUSER", *ours.split()[1:]) == b"+OK\r\n"
        theirs = redis.command(b"ACL", b"LIST").split(b"\r\n")[2]
    assert theirs.startswith(b"user bob on")
    again = parse_users(theirs, COMMANDS)[b"bob"]
    assert again.commands == parse_user(b"bob", rules.split(), COMMANDS).commands
    assert again.patterns == (b"app:*",)
    assert again.channels == (b"news*",)


def test_an_edited_line_describes_the_user_with_all_the_rules() -> None:
    first, second = "on >a ~k* %R~r &c +get (%W~w +set)", ">b %W~x ~l* &d +select|1 (~m +del)"
    rules = f"{first} {second}".encode().split()
    line = edited_line(b"bob", b"", first.encode().split(), COMMANDS)
    line = edited_line(b"bob", line, second.encode().split(), COMMANDS)
    assert line == described(parse_user(b"bob", rules, COMMANDS))


def test_the_index_of_patterns_agrees_with_trying_each() -> None:
    draw = random.Random(1)

    def word(letters: bytes, least: int) -> bytes:
        return bytes(draw.choices(letters, k=draw.randint(least, 4)))

    for _ in range(500):
        patterns = {word(b"aaab**?[]\\", 1): draw.randint(1, 3) for _ in range(draw.randint(0, 5))}
        index = user_rules.PatternIndex(patterns)
        for name in [*patterns, *[word(b"aaab*?[] \\", 0) for _ in range(10)]]:
            found = [access for each, access in patterns.items() if compile_pattern(each)(name)]
            for needed in (0, READ, WRITE, READ_WRITE):
                assert index.gives(name, needed) == any(x & needed == needed for x in found)


def test_many_patterns_are_neither_parsed_singly_nor_all_compiled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    taken: list[bytes] = []
    compiled: list[bytes] = []

    def compiling(pattern: bytes) -> object:
        compiled.append(pattern)
        return compile_pattern(pattern)

    monkeypatch.setattr(user_rules._Draft, "take", lambda _draft, word: taken.append(word))
    monkeypatch.setattr(user_rules, "compile_pattern", compiling)
    bob = user(" ".join(f"~a{n} ~b{n}:* ~c{n}:*:x" for n in range(2000)))
    assert bob.matches_key is not None
    names = b"a7", b"b7:z", b"c7:z:x", b"a7x", b"c7:z"
    assert [bob.matches_key(name, READ) for name in names] == [True] * 3 + [False] * 2
    assert (len(bob.patterns), taken, compiled) == (6000, [], [b"c7:*:x"])


def test_a_selector_may_span_any_number_of_rules() -> None:
    bob = user(f"(+get {' '.join(f'~a{n}' for n in range(3000))}) ~b")
    assert (bob.patterns, len(bob.selectors[0].patterns)) == ((b"b",), 3000)


@pytest.mark.parametrize("rule", ["alldbs", "ALLDBS", "-commandlog", "+client|capa", "-@array"])
def test_rules_that_0_7_0_refuses_have_no_effect_and_are_not_stored(rule: str) -> None:
    rules = f"on {rule} +get (~a {rule} +set)".encode().split()
    stored = b"user bob on -@all +get (~a -@all +set)"
    assert edited_line(b"bob", b"", rules, COMMANDS) == stored
    assert described(parse_user(b"bob", rules, COMMANDS)) == stored


@pytest.mark.parametrize("rules", ["db=0,1", "DB=2", "resetdbs", "(~a db=1)", "(resetdbs +get)"])
def test_a_limit_on_databases_is_refused_with_advice(rules: str) -> None:
    with pytest.raises(RulesError, match=r"line 2: the rule .*cannot limit a user to some data"):
        parse_users(f"user a on\nuser b on {rules}".encode(), COMMANDS)
    with pytest.raises(RulesError) as caught:
        edited_line(b"b", b"", rules.encode().split(), COMMANDS)
    assert "use alldbs" in caught.value.reason


@pytest.mark.slow
@pytest.mark.parametrize("server", CURRENT_SERVERS)
def test_a_file_that_a_current_server_has_saved_loads(tmp_path: Path, server: str) -> None:
    path = tmp_path / "users.acl"
    path.touch()
    app = b"on >secret ~app:* %R~all:* &news +@read -keys (~b +set)".split()
    with running_redis(tmp_path, "--aclfile", str(path), program=need_tool(server)) as real:
        names: Any = real.run([[b"COMMAND", b"LIST"], [b"ACL", b"CAT"]])
        commands, categories = names
        rules = [b"-%b" % name for name in commands] + [b"-@%b" % name for name in categories]
        changes = [[b"ACL", b"SETUSER", b"app", *app], [b"ACL", b"SETUSER", b"all", *rules]]
        assert real.run([*changes, [b"ACL", b"SAVE"]]) == ["+OK"] * 3
    users = parse_users(path.read_bytes(), COMMANDS)
    assert described(users[b"app"]) == described(parse_user(b"app", app, COMMANDS))
    assert described(users[b"default"]) == b"user default on nopass ~* &* +@all"
    assert users[b"all"].commands == frozenset()
    assert b"alldbs" not in b" ".join(map(described, users.values()))
