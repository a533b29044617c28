import tracemalloc

import pytest

from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.packed_collection import MEMBERS_MAX, pack, type_of


def hash_of(count: int, size_bytes: int = 8) -> HashValue:
    fields = HashValue()
    for number in range(count):
        fields.put(b"field%03d" % number, b"%d" % number * (size_bytes // 3))
    return fields


def test_a_packed_collection_answers_like_the_unpacked_one() -> None:
    fields = hash_of(100)
    packed = pack(fields)
    assert packed is not None
    assert (len(packed), type_of(packed).name) == (100, "hash")
    assert list(packed.image_parts()) == list(fields.image_parts())
    unpacked = packed.unpack()
    assert isinstance(unpacked, HashValue)
    assert list(unpacked.table.items()) == list(fields.table.items())


@pytest.mark.parametrize("fields", [hash_of(MEMBERS_MAX + 1), hash_of(10, 30_000)])
def test_a_large_collection_is_not_packed(fields: HashValue) -> None:
    assert pack(fields) is None


def test_a_hash_of_100_short_fields_takes_less_than_3_kilobytes() -> None:
    fields = [hash_of(100) for _ in range(100)]
    tracemalloc.start()
    packed = [pack(each) for each in fields]
    used, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert all(packed)
    assert used < 100 * 3000
