import tracemalloc

import pytest

from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.packed_array import OF_SCORES, OF_TABLE, as_dense, encode
from rafter_kv.data.values.packed_collection import MEMBERS_MAX, pack, type_of
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet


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


@pytest.mark.parametrize("length", range(13, 21))
@pytest.mark.parametrize("cls", [HashValue, SetValue, SortedSet])
def test_a_number_is_found_in_an_array_that_is_shorter_than_its_digits(
    cls: type[HashValue | SetValue | SortedSet], length: int
) -> None:
    kept, other = b"1" * length, b"2" * length
    values: list[bytes | float] = [b"1"] if cls is HashValue else [1.0] * (cls is SortedSet)
    whole = cls()
    whole.take_part([1, kept, *values, other, *values])
    array = as_dense(encode(next(whole.image_parts())), OF_SCORES if cls is SortedSet else OF_TABLE)
    value = cls()
    assert value.take_array(array)
    assert value.remove(other)
    assert value.table.get(kept) is not None
    assert value.remove(kept)
    assert len(value) == 0
