import msgpack
import pytest

from rafter_kv.data.values.set_value import SetValue


def filled(count: int, size_bytes: int = 0) -> SetValue:
    return SetValue(b"m%d" % number + b"." * size_bytes for number in range(count))


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size_bytes"), [(1, 0), (60_000, 0), (20, 100_000)])
def test_a_set_round_trips_through_snapshot_parts(count: int, size_bytes: int) -> None:
    members = filled(count, size_bytes)
    copy = SetValue()
    for part in members.image_parts():
        packed = msgpack.packb(part)
        assert len(packed) < 400_000
        copy.take_part(msgpack.unpackb(packed))
    assert list(copy.table.items()) == list(members.table.items())
    assert copy.size_bytes == members.size_bytes
    assert list(copy.image_parts()) == list(members.image_parts())


@pytest.mark.parametrize("part", [[1, b"member", 5], [0], [b"member", "text"]])
def test_an_invalid_set_part_is_refused(part: list[object]) -> None:
    with pytest.raises((TypeError, ValueError)):
        SetValue().take_part(part)


def test_the_size_follows_the_members() -> None:
    members = filled(10)
    before = members.size_bytes
    assert members.add(b"x" * 1000)
    assert not members.add(b"x" * 1000)
    assert members.size_bytes > before + 1000
    assert members.remove(b"x" * 1000)
    assert not members.remove(b"x" * 1000)
    assert members.size_bytes == before


def test_a_fork_is_independent() -> None:
    members = filled(3000)
    before = list(members.image_parts())
    fork = members.fork()
    for number in range(2000):
        assert fork.remove(b"m%d" % number)
        fork.add(b"new%d" % number)
    assert list(members.image_parts()) == before
    assert len(fork) == 3000
    assert not fork.has(b"m5")
    assert members.has(b"m5")


@pytest.mark.slow
def test_no_dict_grows_with_a_large_set() -> None:
    members = filled(200_000)
    sizes = [len(piece) for piece in members.allocations()]
    assert sum(sizes) == 200_000
    assert max(sizes) < 4096
