import msgpack
import pytest

from rafter_kv.data.values.hash_value import HashValue


def filled(count: int, size_bytes: int = 5) -> HashValue:
    fields = HashValue()
    for number in range(count):
        fields.put(b"f%d" % number, b"v" * size_bytes)
    return fields


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size_bytes"), [(1, 1), (3000, 10), (20, 100_000)])
def test_a_hash_round_trips_through_snapshot_parts(count: int, size_bytes: int) -> None:
    fields = filled(count, size_bytes)
    copy = HashValue()
    for part in fields.image_parts():
        packed = msgpack.packb(part)
        assert len(packed) < 400_000
        copy.take_part(msgpack.unpackb(packed))
    assert list(copy.table.items()) == list(fields.table.items())
    assert copy.size_bytes == fields.size_bytes
    assert list(copy.image_parts()) == list(fields.image_parts())


def test_an_invalid_hash_part_is_refused() -> None:
    with pytest.raises(TypeError):
        HashValue().take_part([1, b"field", 5])


def test_the_size_follows_the_bytes() -> None:
    fields = filled(10)
    before = fields.size_bytes
    fields.put(b"f1", b"v" * 1005)
    assert fields.size_bytes == before + 1000
    fields.remove(b"f1")
    fields.put(b"f1", b"v" * 5)
    assert fields.size_bytes == before
