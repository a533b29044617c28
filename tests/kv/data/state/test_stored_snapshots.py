"""Snapshots of the same small and large values, as each feature level has written them."""

import lzma
from pathlib import Path

import pytest

from rafter_core.features import RELEASED_LEVEL
from rafter_kv.data.machine.machine import KeyValueMachine


@pytest.mark.parametrize("level", range(2, RELEASED_LEVEL + 1))
def test_a_stored_snapshot_loads_whole(level: int) -> None:
    machine, path = KeyValueMachine(), Path(__file__).with_name(f"snapshot-level-{level}.xz")
    machine.recover_from_snapshot([lzma.decompress(path.read_bytes())])
    assert (machine.hash(), machine.key_count) == (17382576875267261541, 15)
    reads = (b"PTTL expiring", b"HGET hash:large 77", b"ZRANK zset:large 1", b"LLEN list:small")
    assert machine.lookup(([each.split() for each in reads], 0)) == [5000, b"v", 700, 3]
