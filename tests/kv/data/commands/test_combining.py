"""The results of several groups become one reply."""

from dataclasses import replace
from typing import Any

import pytest

from rafter_kv.data.commands.combining import combined
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.growth_bound import GrowthBound
from rafter_kv.data.state.databases import Databases
from rafter_kv.results import OK, CommandError, PagedArray, Result, paginate


def reply(name: bytes, *results: Any) -> Result:
    return combined(DATA_COMMANDS[name], [name], [*results])


def test_each_command_joins_its_results_in_its_own_way() -> None:
    assert reply(b"DBSIZE", 2, 0, 3) == 5
    assert reply(b"FLUSHDB", OK, OK) == OK
    assert reply(b"KEYS", [b"a"], [], PagedArray("", paginate([b"b", b"c"]))) == [b"a", b"b", b"c"]
    assert reply(b"SCRIPT|EXISTS", [0, 1, 0], [0, 0, 1]) == [0, 1, 1]
    assert reply(b"SCRIPT|LOAD", b"sha", b"sha") == b"sha"


def test_a_shard_without_groups_has_no_keys() -> None:
    assert [reply(name) for name in (b"DBSIZE", b"KEYS", b"RANDOMKEY")] == [0, [], None]


def test_the_choice_of_an_answer_is_weighted_by_its_number_of_keys() -> None:
    chosen = [reply(b"RANDOMKEY", [], [10, b"many"], [1, b"few"]) for _ in range(1000)]
    assert chosen.count(b"few") < 300 < chosen.count(b"many")
    assert reply(b"RANDOMKEY", [], []) is None


def test_an_error_of_a_group_or_of_combining_is_the_reply() -> None:
    def refuse(*_: object) -> Result:
        raise CommandError("-ERR they differ")

    assert reply(b"DBSIZE", 1, "-ERR first", "-ERR second") == "-ERR first"
    assert combined(replace(DATA_COMMANDS[b"DBSIZE"], combine=refuse), [], []) == "-ERR they differ"


def test_a_reply_counts_as_all_data_unless_it_has_a_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    databases = Databases()
    databases.first.put(b"key", bytes(100_000))
    unbounded, bounded = GrowthBound(databases), GrowthBound(databases)
    unbounded.add([b"KEYS", b"*"])
    monkeypatch.setitem(DATA_COMMANDS, b"KEYS", replace(DATA_COMMANDS[b"KEYS"], reply_bytes_max=9))
    bounded.add([b"KEYS", b"*"])
    assert bounded.reply_bytes == 9 < 100_000 < unbounded.reply_bytes
