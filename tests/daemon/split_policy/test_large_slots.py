"""The search for slots with much data."""

import pytest

from rafter_kv.data.state.databases import Databases
from rafter_kv.slots import slot_of
from rafterd.split_policy.large_slots import large_slots


def test_a_large_value_and_a_crowded_hash_tag_stand_out_among_many_keys() -> None:
    databases = Databases()
    assert large_slots(databases) == {}
    keyspace = databases.open(5)
    keyspace.put(b"large", bytes(1_000_000))
    for number in range(20_000):
        keyspace.put((b"plain%05d" if number % 4 else b"{tag}%05d") % number, bytes(50))
    expected = {slot_of(b"large"): 1_000_000, slot_of(b"tag"): 5000 * 83}
    assert large_slots(databases) == pytest.approx(expected, rel=0.2)
