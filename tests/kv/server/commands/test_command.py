from collections.abc import Iterator
from pathlib import Path
from typing import Any

from rafter_kv.results import Result
from rafter_kv.server.commands.command import describe, find
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.connection.connection import RespConnection
from tests.kv.fake_front_end import FakeFrontEnd
from tests.support.redis_server import running_redis


def ask(*arguments: bytes) -> Result:
    handler = COMMANDS[b"COMMAND"].handler
    assert handler is not None
    return handler(RespConnection(FakeFrontEnd()), [b"COMMAND", *arguments])


def test_command_describes_the_whole_table() -> None:
    entries = ask()
    assert isinstance(entries, list)
    assert len(entries) == len(COMMANDS) == ask(b"COUNT")
    assert ask(b"INFO") == entries
    names = ask(b"LIST")
    assert isinstance(names, list)
    assert [entry[0] for entry in entries if isinstance(entry, list)] == names[: len(entries)]
    assert b"client|list" in names[len(entries) :]
    docs = ask(b"DOCS")
    assert isinstance(docs, dict)
    assert list(docs) == names[: len(entries)]


def test_an_entry_has_the_form_that_clients_expect() -> None:
    (entry,) = _list(ask(b"INFO", b"mset"))
    assert entry == [
        b"mset",
        -3,
        ["+write", "+denyoom"],
        1,
        -1,
        2,
        ["+@write", "+@string", "+@slow"],
        [b"request_policy:multi_shard", b"response_policy:all_succeeded"],
        [
            {
                b"flags": ["+RW", "+update"],
                b"begin_search": {b"type": b"index", b"spec": {b"index": 1}},
                b"find_keys": {
                    b"type": b"range",
                    b"spec": {b"lastkey": -1, b"keystep": 2, b"limit": 0},
                },
            }
        ],
        [],
    ]


SINCE_7_2 = {
    *(
        each.name
        for spec in COMMANDS.values()
        for each in (spec, *spec.subcommands)
        if tuple(map(int, each.since.split("."))) >= (7, 2)
    ),
    b"ZRANK",
    b"ZREVRANK",
    b"COMMAND|GETKEYS",
    b"COMMAND|GETKEYSANDFLAGS",
}
"""What the server that is compared with does not have, or with fewer arguments."""


def test_arity_flags_keys_categories_and_tips_are_those_of_redis(tmp_path: Path) -> None:
    with running_redis(tmp_path) as oracle:
        (replies,) = oracle.run([[b"COMMAND", b"INFO", *COMMANDS]])
    differences = []
    for spec, theirs in zip(COMMANDS.values(), _list(replies), strict=True):
        if theirs is None:
            assert spec.name.startswith((b"RAFTER.", b"SENTINEL")) or spec.name in SINCE_7_2, (
                spec.name
            )
            continue
        for (name, *ours), (_, *expected) in _with_subcommands(describe(spec), theirs):
            if name == b"migrate":  # it waits for another server, which must not hold a group
                expected[1][1:1] = ["+noscript", "+no_multi"]
            if ours[:7] != expected[:7] and name.upper() not in SINCE_7_2:
                differences.append((name, ours, expected))
    assert differences == []


def test_groups_and_versions_are_those_of_redis(tmp_path: Path) -> None:
    with running_redis(tmp_path) as oracle:
        (reply,) = oracle.run([[b"COMMAND", b"DOCS", *COMMANDS]])
    theirs = _fields(reply)
    specs = [each for spec in COMMANDS.values() for each in (spec, *spec.subcommands)]
    compared = 0
    for spec in specs:
        container, _, part = spec.name.lower().partition(b"|")
        entry = _fields(theirs.get(container, []))
        if part:
            entry = _fields(_fields(entry.get(b"subcommands", [])).get(spec.name.lower(), []))
        if entry and part != b"help":
            compared += 1
            found = spec.group.encode(), spec.since.encode()
            assert found == (entry[b"group"], entry[b"since"]), spec.name
    assert compared > 200


def _fields(flat: Any) -> dict[bytes, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))


def _with_subcommands(ours: Result, theirs: Result) -> Iterator[tuple[list[Any], list[Any]]]:
    """Pair the entries of a command, and those of each of our subcommands, in the two replies."""
    own, other = _list(ours), _list(theirs)
    yield own, other
    by_name = {_list(part)[0]: part for part in _list(other[9])}
    for part in _list(own[9]):
        name = _list(part)[0]
        assert isinstance(name, bytes)
        if name in by_name:
            yield _list(part), _list(by_name[name])
        else:
            assert name.upper() in SINCE_7_2


def test_subcommands_are_found_by_their_full_name() -> None:
    (entry,) = _list(ask(b"INFO", b"Client|ID"))
    assert isinstance(entry, list)
    assert entry[:2] == [b"client|id", 2]
    assert ask(b"INFO", b"client|nope", b"nope|id") == [None, None]
    docs = ask(b"DOCS", b"client|id", b"nope")
    assert isinstance(docs, dict)
    assert list(docs) == [b"client|id"]
    assert find(COMMANDS, b"get|") is find(COMMANDS, b"get")


def test_lists_can_be_filtered() -> None:
    strings = _list(ask(b"LIST", b"FILTERBY", b"ACLCAT", b"string"))
    assert b"get" in strings
    assert b"del" not in strings
    assert ask(b"LIST", b"FILTERBY", b"PATTERN", b"client|set*") == [
        b"client|setinfo",
        b"client|setname",
    ]


def test_documents_have_a_summary_each() -> None:
    docs = ask(b"DOCS")
    assert isinstance(docs, dict)
    for name, entry in docs.items():
        assert isinstance(entry, dict)
        assert entry[b"summary"], name
        assert entry[b"since"], name
    client = docs[b"client"]
    assert isinstance(client, dict)
    parts = client[b"subcommands"]
    assert isinstance(parts, dict)
    assert b"client|id" in parts


def _list(value: Result) -> list[Result]:
    assert isinstance(value, list)
    return value


def test_keys_are_reported_with_their_access_flags() -> None:
    handler = COMMANDS[b"COMMAND"].handler
    assert handler is not None
    connection = RespConnection(FakeFrontEnd())

    def ask(words: bytes) -> Any:
        return handler(connection, [b"COMMAND", b"GETKEYSANDFLAGS", *words.split()])

    assert ask(b"GET a") == [[b"a", ["+RO", "+access"]]]
    assert [key for key, _ in ask(b"MSET a 1 b 2")] == [b"a", b"b"]
    assert ask(b"XGROUP DESTROY s g") == [[b"s", ["+RW", "+update"]]]
    assert ask(b"PING x") == "-ERR The command has no key arguments"
