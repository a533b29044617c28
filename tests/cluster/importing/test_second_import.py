"""An import skips what the cluster already has, and fails on what it has differently."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from rafter_kv.data.rdb.values import (
    HashData,
    JsonData,
    ListData,
    SetData,
    SortedSetData,
    Value,
)
from rafter_kv.data.types.registry import write_value
from rafter_kv.tools.importing.import_commands import name_beside
from tests.cluster.backups import cli
from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.workload import connect
from tests.kv.data.rdb.kit import rdb_file
from tests.kv.data.rdb.old_forms import string

MEMBERS = [b"%0100d" % number for number in range(12_000)]
LONG_KEY = b"k" * 70_000
LIBRARY = b"#!lua name=lib\nredis.register_function('f', function() return %d end)"
FIRST: dict[bytes, Value] = {
    b"text": b"1", LONG_KEY: b"1", b"typed": b"1", b"list": ListData([b"a", b"b"]),
    b"set": SetData([b"a", b"b"]), b"hash": HashData({b"a": b"1", b"b": b"2"}),
    b"sorted": SortedSetData({b"a": 1.0, b"b": 2.0}), b"json": JsonData(b'{"a":1}'),
    b"large": ListData(MEMBERS),
}  # fmt: skip


@pytest.fixture(scope="module")
def node(module_path: Path) -> Iterator[Cluster]:
    with running_cluster(module_path, 1, groups=2) as cluster:
        yield cluster


@pytest.fixture
def client(node: Cluster) -> Iterator[Any]:
    with closing(connect(node[1].client_port)) as connected:
        connected.flushall()
        connected.function_flush()
        yield connected


def imported(
    node: Cluster, directory: Path, values: dict[bytes, Value], *options: str, head: bytes = b""
) -> tuple[int, dict[str, Any], bytes]:
    """Import values, with other records before them; return the code, counts and messages."""
    records = [head]
    for key, value in values.items():
        kind, pieces = write_value(value)
        records.append(bytes((kind,)) + string(key) + b"".join(pieces))
    (directory / "dump.rdb").write_bytes(rdb_file(*records))
    done = cli(node, "import", str(directory / "dump.rdb"), "-o", "json", *options)
    return done.returncode, json.loads(done.stdout), done.stderr


def test_keys_are_compared_by_content(node: Cluster, client: Any, tmp_path: Path) -> None:
    assert imported(node, tmp_path, FIRST)[0] == 0
    same: dict[bytes, Value] = {
        **FIRST,
        b"set": SetData([b"b", b"a"]), b"hash": HashData({b"b": b"2", b"a": b"1"}),
        b"sorted": SortedSetData({b"b": 2.0, b"a": 1.0}), b"json": JsonData(b'{ "a": 1 }'),
    }  # fmt: skip
    code, counts, _ = imported(node, tmp_path, same)
    assert (code, counts["existing"]) == (0, len(FIRST))
    other: dict[bytes, Value] = {
        b"text": b"2", LONG_KEY: b"2", b"typed": SetData([b"1"]), b"list": ListData([b"b", b"a"]),
        b"set": SetData([b"a"]), b"hash": HashData({b"a": b"2", b"b": b"1"}),
        b"sorted": SortedSetData({b"a": 1.0, b"b": 3.0}), b"json": JsonData(b'{"a":2}'),
        b"large": ListData([*MEMBERS[:-1], b"end"]), b"new": b"1",
    }  # fmt: skip
    code, counts, errors = imported(node, tmp_path, other)
    assert (code, counts["failed"], counts["imported"]) == (1, len(FIRST), 1)
    assert b"large: it exists with another value" in errors
    assert client.get("text") == b"1"
    assert imported(node, tmp_path, other, "--replace")[0] == 0
    assert client.get("text") == b"2"


def test_another_expiration_time_is_a_difference(
    node: Cluster, client: Any, tmp_path: Path
) -> None:
    client.set("text", 1, pxat=4_000_000_000_000)
    assert imported(node, tmp_path, {b"text": b"1"})[0] == 1
    deadline = b"\xfc" + (4_000_000_000_000).to_bytes(8, "little")
    assert imported(node, tmp_path, {b"text": b"1"}, head=deadline)[0] == 0


def test_an_import_continues_in_the_middle_of_a_large_key(
    node: Cluster, client: Any, tmp_path: Path
) -> None:
    client.set("text", 1)
    client.rpush(name_beside(b"large"), *MEMBERS[:100])  # as a killed import leaves it
    code, counts, _ = imported(node, tmp_path, {b"text": b"1", b"large": ListData(MEMBERS)})
    assert (code, counts["existing"], counts["imported"]) == (0, 1, 1)
    assert (client.llen("large"), client.dbsize()) == (len(MEMBERS), 2)


def test_libraries_are_compared_by_their_code(node: Cluster, client: Any, tmp_path: Path) -> None:
    one, two = (b"\xf5" + string(LIBRARY % number) for number in (1, 2))
    for _ in range(2):
        assert imported(node, tmp_path, {}, head=one)[0] == 0
    code, counts, _ = imported(node, tmp_path, {b"text": b"1"}, head=two)
    assert (code, counts["differing_libraries"], client.fcall("f", 0)) == (1, ["lib"], 1)
    assert imported(node, tmp_path, {}, "--replace", head=two)[0] == 0
    assert client.fcall("f", 0) == 2
