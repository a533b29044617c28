"""Snapshots of the same small and large values, as each feature level has written them."""

import lzma
from pathlib import Path

import pytest

from rafter_core.features import RELEASED_LEVEL
from rafter_kv.data.machine.machine import KeyValueMachine


@pytest.mark.slow
@pytest.mark.parametrize("level", range(2, RELEASED_LEVEL + 1))
def test_a_stored_snapshot_loads_whole(level: int) -> None:
    machine, path = KeyValueMachine(), Path(__file__).with_name(f"snapshot-level-{level}.xz")
    machine.recover_from_snapshot([lzma.decompress(path.read_bytes())])
    assert (machine.hash(), machine.key_count) == (17382576875267261541, 15)
    reads = (b"PTTL expiring", b"HGET hash:large 77", b"ZRANK zset:large 1", b"LLEN list:small")
    assert machine.lookup(([each.split() for each in reads], 0)) == [5000, b"v", 700, 3]


def test_stored_documents_and_index_definitions_load_whole() -> None:
    machine, path = KeyValueMachine(), Path(__file__).with_name("snapshot-level-5-documents.xz")
    machine.recover_from_snapshot([lzma.decompress(path.read_bytes())])
    assert (machine.hash(), machine.key_count) == (11138699292923417315, 2)
    reads = (b"JSON.GET d:1", b"JSON.GET d:2 $.n", b"JSON.ARRLEN d:2 .list")
    results = machine.lookup(([each.split() for each in reads], 0))
    assert results == [b'{"tag":"a","z":null,"a":[true]}', b"[9007199254740993]", 3000]
    index = tuple(b"ON JSON PREFIX 1 d: SCHEMA $.tag AS tag TAG".split())
    definitions = {"indexes": {b"i": index}, "aliases": {b"alias": (b"i",)}}
    assert machine.databases.first.definitions == definitions


def test_stored_bloom_filters_and_loaded_scripts_load_whole() -> None:
    machine, path = KeyValueMachine(), Path(__file__).with_name("snapshot-level-7-filters.xz")
    machine.recover_from_snapshot([lzma.decompress(path.read_bytes())])
    assert (machine.hash(), machine.key_count) == (7167280759551075826, 2)
    reads = (
        b"BF.EXISTS grown 0",
        b"BF.EXISTS grown 29",
        b"BF.EXISTS large a",
        b"BF.EXISTS large b",
    )
    assert machine.lookup(([each.split() for each in reads], 0)) == [True, True, True, False]


def test_the_stored_offset_from_the_wall_clock_loads():
    machine, path = KeyValueMachine(), Path(__file__).with_name("snapshot-level-8-offset.xz")
    machine.recover_from_snapshot([lzma.decompress(path.read_bytes())])
    assert machine.clock_offset == (90_000, -3000)
