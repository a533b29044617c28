import gc
import sys
from collections.abc import Callable, Sized
from itertools import chain

import pytest
from hypothesis import given
from hypothesis import strategies as st
from xxhash import xxh3_64_intdigest

from rafter_core.slices import finish
from rafter_kv.data.commands.hashes import hset
from rafter_kv.data.commands.sorted_sets import zadd
from rafter_kv.data.state.key_walk import scan_keys
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.snapshots import collection_digest
from rafter_kv.data.state.table.hashing import BUCKET_COUNT, BUCKET_MASK, bucket_of
from rafter_kv.data.state.table.pages import memory_of
from rafter_kv.data.values.collection import Collection
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.packed_collection import PackedCollection
from tests.kv.data.state.kit import contents, filled, keys_of, stored_values


def test_a_key_lives_until_its_deadline_and_not_at_it() -> None:
    keyspace = KeySpace()
    keyspace.put(b"k", b"v")
    keyspace.set_deadline(b"k", 100)
    assert keyspace.get(b"k", 99) == b"v"
    assert keyspace.get(b"k", 100) is None
    assert list(keys_of(keyspace, 99)) == [b"k"]
    assert list(keys_of(keyspace, 100)) == []


def test_looking_at_a_due_key_changes_nothing() -> None:
    keyspace = KeySpace()
    keyspace.put(b"k", b"v")
    keyspace.set_deadline(b"k", 100)
    before = contents(keyspace)
    keyspace.get(b"k", 200)
    finish(scan_keys(keyspace, 0, 10, 200))
    assert contents(keyspace) == before


def test_a_write_to_a_due_key_does_not_inherit_its_deadline() -> None:
    keyspace = KeySpace()
    keyspace.put(b"k", b"v")
    keyspace.set_deadline(b"k", 100)
    assert keyspace.take(b"k", 150) is None
    keyspace.replace(b"k", b"new")
    assert keyspace.deadline_ms(b"k") is None


def test_put_clears_the_deadline_and_replace_keeps_it() -> None:
    keyspace = KeySpace()
    keyspace.put(b"k", b"v")
    keyspace.set_deadline(b"k", 100)
    keyspace.replace(b"k", b"w")
    assert keyspace.deadline_ms(b"k") == 100
    keyspace.put(b"k", b"x")
    assert keyspace.deadline_ms(b"k") is None


def test_due_keys_are_removed_earliest_first_and_no_more_than_asked() -> None:
    keyspace = filled(10)
    for number in range(10):
        keyspace.set_deadline(b"key:%d" % number, 100 - number)
    assert keyspace.remove_due(97, 2) == 2
    assert keyspace.key_count == keyspace.expires_count == 8
    assert not {b"key:9", b"key:8"} & set(keys_of(keyspace, 0))
    assert keyspace.remove_due(97, 100) == 5
    assert keyspace.remove_due(97, 100) == 0


def test_the_bucket_of_a_key_is_the_same_at_every_replica() -> None:
    # Positions of a scan outlive a change of leader: this may not change between versions.
    keyspace = filled(1)
    assert xxh3_64_intdigest(b"key:0") & BUCKET_MASK == 640
    assert keyspace.table.keys_in(640) == [b"key:0"]
    assert BUCKET_COUNT == 1024


@pytest.mark.slow
def test_a_released_keyspace_drops_its_frozen_keys_and_stays_readable() -> None:
    keyspace = filled(3000)
    keyspace.set_deadline(b"key:0", 50)
    frozen = keyspace.freeze()
    expected = contents(keyspace)
    parts = keyspace.release()
    with pytest.raises(RuntimeError, match="given up"):
        frozen.bucket(0)
    while parts:
        parts.pop()
    assert contents(keyspace) == expected


@pytest.mark.slow
def test_data_kept_for_an_image_is_not_tracked_by_the_garbage_collector() -> None:
    keyspace = filled(5000)
    for number in range(0, 5000, 2):
        keyspace.set_deadline(b"key:%d" % number, 50)
    frozen = keyspace.freeze()
    gc.collect()
    for number in range(5000):
        keyspace.put(b"key:%d" % number, b"new")
    assert len(gc.get_objects(generation=0)) < 100
    assert frozen.bucket(bucket_of(b"key:0"))[1][b"key:0"] == 50


NAMES = st.sampled_from([b"a", b"bb", b"ccc"])
OPERATIONS: dict[str, Callable[[KeySpace, bytes, int], object]] = {
    # Python has one object for each value of a single byte.
    "put": lambda keyspace, key, number: keyspace.put(key, b"1" * number),
    "replace": lambda keyspace, key, number: keyspace.replace(key, b"1" * number),
    "remove": lambda keyspace, key, _number: keyspace.remove(key),
    "take": lambda keyspace, key, number: keyspace.take(key, number),
    "expire": lambda keyspace, key, number: (
        keyspace.set_deadline(key, number) if keyspace.get(key, 0) is not None else None
    ),
    "persist": lambda keyspace, key, _number: keyspace.clear_deadline(key),
    "remove due": lambda keyspace, _key, number: keyspace.remove_due(number, 2),
    "clear": lambda keyspace, _key, _number: keyspace.clear(),
}


@pytest.mark.slow
@given(
    st.lists(st.tuples(st.sampled_from(sorted(OPERATIONS)), NAMES, st.integers(1, 5)), max_size=40)
)
def test_memory_use_is_counted_through_all_changes(
    changes: list[tuple[str, bytes, int]],
) -> None:
    keyspace = KeySpace()
    for name, key, number in changes:
        OPERATIONS[name](keyspace, key, number)
        sizes = [
            len(key) + len(value) + (7 if deadline_ms is None else 13)
            for key, (value, deadline_ms) in contents(keyspace).items()
        ]
        assert keyspace.used_bytes == sum(map(memory_of, sizes))


def hashes(keyspace: KeySpace, count: int) -> None:
    for number in range(count):
        fields = HashValue()
        fields.put(b"f", b"%d" % number)
        keyspace.changed(b"h%d" % number, fields)


def packed_count(keyspace: KeySpace) -> int:
    values = stored_values(keyspace).values()
    return sum(isinstance(value, PackedCollection) for value in values)


@pytest.mark.slow
def test_collections_that_are_used_once_are_packed_soon_and_unpacked_when_they_are_used() -> None:
    keyspace = KeySpace()
    keyspace.live_bytes_max = 64 << 10
    hashes(keyspace, 1000)
    assert 980 < packed_count(keyspace) < 1000
    for number in range(1000):
        value = keyspace.take(b"h%d" % number, 0)
        assert isinstance(value, HashValue)
        assert value.get(b"f") == b"%d" % number
    used_bytes = keyspace.used_bytes
    for number in range(1000):
        keyspace.remove(b"h%d" % number)
    assert used_bytes > 0 == keyspace.used_bytes


@pytest.mark.slow
@pytest.mark.parametrize("tiny_count", [1, 10, 30, 100])
def test_large_new_collections_are_packed_as_soon_behind_tiny_ones(tiny_count: int) -> None:
    keyspace = KeySpace()
    keyspace.live_bytes_max = 1 << 20
    hashes(keyspace, tiny_count)
    for number in range(20):
        large = HashValue()
        for field in range(500):
            large.put(b"%d" % field, b"")
        keyspace.changed(b"large%d" % number, large)
        values = stored_values(keyspace).values()
        assert sum(isinstance(each, HashValue) and len(each) > 1 for each in values) <= 3


def test_looking_up_a_long_idle_list_does_not_pack_a_backlog_of_tiny_collections() -> None:
    keyspace = KeySpace()
    keyspace.live_bytes_max = 32 << 20
    long = ListValue()
    for _ in range(2000):
        long.push(b"x" * 100, False)
    keyspace.changed(b"long", long)
    while keyspace.rest():
        pass
    hashes(keyspace, 1000)
    before = packed_count(keyspace)
    assert before < 100
    assert keyspace.look_at(b"long", 0) is long
    assert packed_count(keyspace) - before < 10


@pytest.mark.slow
@pytest.mark.parametrize("is_write", [False, True])
def test_idle_sorted_sets_that_are_used_again_stay_bounded_behind_tiny_collections(is_write):
    def scores(shift):
        return [word for n in range(500) for word in (b"%d" % (n + shift), b"m%d" % n)]

    keyspace = KeySpace()
    keys = [b"z%d" % number for number in range(300)]
    for key in keys:
        zadd(keyspace, [b"ZADD", key, *scores(0)], 0)
    while keyspace.rest():
        pass
    hashes(keyspace, 1000)
    for key in keys:
        if is_write:
            zadd(keyspace, [b"ZADD", key, *scores(1)], 0)
        else:
            value = keyspace.read(key, 0)
            assert [value.score(b"m%d" % n) for n in range(500)] == [*range(500)]
    values = stored_values(keyspace)
    assert sum(values[key].memory_bytes for key in keys) < 4 << 20


def test_collections_in_use_are_not_driven_out_by_those_that_are_used_once() -> None:
    keyspace = KeySpace()
    keyspace.live_bytes_max = 256 << 10
    hashes(keyspace, 4)
    in_use = [keyspace.take(b"h%d" % number, 0) for number in range(4)]
    for number in range(1000):
        once = HashValue()
        once.put(b"f", b"")
        keyspace.changed(b"once%d" % number, once)
        assert keyspace.take(b"h%d" % (number % 4), 0) is in_use[number % 4]
    assert packed_count(keyspace) > 900


@pytest.mark.slow
def test_collections_in_use_are_packed_beyond_their_bound() -> None:
    keyspace = KeySpace()
    keyspace.live_bytes_max = 64 << 10
    for _ in range(5):
        for number in range(1000):
            fields = keyspace.take(b"h%d" % number, 0) or HashValue()
            assert isinstance(fields, HashValue)
            for field in range(10):
                fields.put(b"%d" % field, b"")
                keyspace.changed(b"h%d" % number, fields)
                keyspace.look_at(b"h%d" % number, 0)
    assert packed_count(keyspace) > 900


def test_collections_that_are_used_no_more_are_packed_in_the_end() -> None:
    keyspace = KeySpace()
    keyspace.live_bytes_max = 1 << 30  # so that only idleness packs them
    hashes(keyspace, 100)
    large = HashValue()
    for number in range(1000):
        large.put(b"%d" % number, b"")
    keyspace.changed(b"large", large)
    first = keyspace.take(b"h7", 0)
    for _ in range(30):
        assert keyspace.rest()
        assert keyspace.take(b"h7", 0) is first
    assert packed_count(keyspace) == 99
    while keyspace.rest():
        pass
    assert packed_count(keyspace) == 100
    assert keyspace.take(b"large", 0) is large


def test_a_collection_that_was_packed_since_it_was_taken_is_changed_all_the_same() -> None:
    keyspace = KeySpace()
    keyspace.live_bytes_max = 0
    hashes(keyspace, 10)
    value = keyspace.take(b"h0", 0)
    assert isinstance(value, HashValue)
    for number in range(1, 10):
        keyspace.take(b"h%d" % number, 0)
    assert keyspace.table.get(b"h0") is not value
    value.put(b"g", b"new")
    keyspace.changed(b"h0", value)
    again = keyspace.read(b"h0", 0)
    assert isinstance(again, HashValue)
    assert again.get(b"g") == b"new"


def test_frozen_keys_do_not_see_what_is_changed_after_it_was_unpacked() -> None:
    keyspace = KeySpace()
    keyspace.live_bytes_max = 0
    hashes(keyspace, 10)
    frozen = keyspace.freeze()
    keyspace.read(b"h0", 0)
    copies = [frozen.bucket(number)[0] for number in range(BUCKET_COUNT)]
    value = keyspace.take(b"h0", 0)
    assert isinstance(value, HashValue)
    value.put(b"f", b"changed")
    keyspace.changed(b"h0", value)
    (seen,) = [bucket[b"h0"] for bucket in copies if b"h0" in bucket]
    assert isinstance(seen, PackedCollection)
    seen = seen.unpack()
    assert isinstance(seen, HashValue)
    assert seen.get(b"f") == b"0"


@pytest.mark.slow
def test_freezing_and_clearing_allocate_no_object_per_bucket() -> None:
    keyspace, parts = filled(5000), list[Sized]()
    for number in range(5000):
        keyspace.set_deadline(b"key:%d" % number, 5)
    keyspace.lazy_free = parts.extend
    gc.collect()
    before = sys.getallocatedblocks()
    keyspace.freeze()
    keyspace.clear()
    assert abs(sys.getallocatedblocks() - before) < 100
    assert (keyspace.key_count, keyspace.expires_count) == (0, 0)


@pytest.mark.parametrize("end", ["removed", "overwritten", "expired"])
def test_deleted_collections_leave_nothing_behind(end: str) -> None:
    keyspace = KeySpace()
    for number in range(100):
        key, fields = b"job:%d" % number, HashValue()
        fields.put(b"f", b"v")
        keyspace.put(key, fields)
        if end == "removed":
            keyspace.remove(key)
        elif end == "overwritten":
            keyspace.put(key, b"done")
        else:
            keyspace.set_deadline(key, 1)
            keyspace.remove_due(1, 1)
    assert not keyspace.rest()


def test_frozen_keys_do_not_see_inserts_into_an_empty_bucket_after_a_clear() -> None:
    keyspace = KeySpace()
    frozen = keyspace.freeze()
    keyspace.clear()
    keyspace.put(b"k", b"v")
    keyspace.set_deadline(b"k", 5)
    assert frozen.bucket(bucket_of(b"k")) == ({}, {})


def test_a_tiny_collection_is_unpacked_by_many_reads_but_not_by_one() -> None:
    keyspace = KeySpace()
    hset(keyspace, [b"HSET", b"h", b"f", b"v"], 0)
    keyspace.read(b"h", 0)
    assert packed_count(keyspace) == 1
    for _ in range(100):
        keyspace.read(b"h", 0)
    assert packed_count(keyspace) == 0


@pytest.mark.slow
@given(st.lists(st.lists(st.tuples(NAMES, NAMES | st.just(bytes(90))), min_size=1), max_size=6))
def test_hset_changes_a_packed_hash_like_an_unpacked_one(
    commands: list[list[tuple[bytes, bytes]]],
) -> None:
    keyspace, expected = KeySpace(), HashValue()
    for pairs in commands:
        added = sum(expected.put(*pair) for pair in pairs)
        assert hset(keyspace, [b"HSET", b"h", *chain(*pairs)], 0) == added
        stored = keyspace.table.get(b"h")
        assert isinstance(stored, Collection)
        assert collection_digest(stored, 0) == collection_digest(expected, 0)


@pytest.mark.slow
def test_scattered_reads_leave_medium_collections_packed() -> None:
    keyspace = KeySpace()
    for number in range(200):
        hset(keyspace, [b"HSET", b"h%d" % number, *[b"%d" % (at // 2) for at in range(400)]], 0)
    while keyspace.rest():
        pass
    for number in range(200):
        value = keyspace.read(b"h%d" % number, 0)
        assert isinstance(value, HashValue)
        assert value.get(b"150") == b"150"
        assert value.is_in_place
    assert packed_count(keyspace) > 190


def test_a_collection_is_compact_again_after_each_use_and_packed_once_it_has_shrunk() -> None:
    keyspace, elements = KeySpace(), ListValue([b"element"] * 900)
    keyspace.put(b"list", elements)
    for _ in range(3):
        assert keyspace.take(b"list", 0) is elements
        for _ in range(150):
            elements.pop(True)
        keyspace.changed(b"list", elements)
        in_use_bytes = keyspace.used_bytes
        while keyspace.rest():
            pass
        assert keyspace.used_bytes < in_use_bytes / 3
    assert packed_count(keyspace) == 1
