"""A column of strings holds what a list would, in the layout that snapshots store."""

import struct
from bisect import bisect_left
from random import Random

import pytest

from rafter_kv.data.values.columns import Strings, array_of_doubles, load_strings


def drawn(random: Random) -> bytes:
    return bytes(random.choices(b"\0a\xff", k=random.choice([0, 1, 2, 3, 64, 65, 255, 256])))


@pytest.mark.slow
@pytest.mark.parametrize("short_bytes_max", [64, 255])
def test_strings_follow_a_list_through_changes_and_copies(short_bytes_max: int) -> None:
    random, model = Random(1), list[bytes]()
    strings = Strings([], short_bytes_max)
    for _ in range(20):
        original, before = strings, model.copy()
        strings = original.copy()
        added = [drawn(random) for _ in range(150)]
        strings.extend(added)
        model += added
        for _ in range(30):
            at, string = random.randint(0, len(model)), drawn(random)
            strings.insert(at, string)
            model.insert(at, string)
            at, string = random.randrange(len(model)), drawn(random)
            strings.replace(at, string)
            model[at] = string
            at = random.randrange(len(model) - 2)
            strings.delete(at, at + 3)
            del model[at : at + 3]
        assert [strings.get(at) for at in range(len(strings))] == model
        assert strings.between(5, len(model) + 9) == model[5:]
        assert original.between(0, len(original)) == before


def test_a_position_among_sorted_strings_is_that_of_bisect() -> None:
    random = Random(2)
    model = sorted(drawn(random) for _ in range(300))
    strings = Strings(model, 64)
    for string in [*model, *(drawn(random) for _ in range(300))]:
        assert strings.position(string, 7, 290) == bisect_left(model, string, 7, 290)


def test_a_dump_has_little_endian_offsets_that_are_negative_for_long_strings() -> None:
    long = b"x" * 300
    dump = [b"\x02ab\x00", struct.pack("<3i", 0, -1, 3), 0, 1]
    assert Strings([b"ab", long, b""]).dump() == dump
    assert load_strings(dump, [long]).between(0, 3) == [b"ab", long, b""]
    with pytest.raises(ValueError, match="incomplete"):
        load_strings([b"", b"\0\0\0", 0, 0], [])


def test_an_array_of_doubles_keeps_each_number() -> None:
    numbers = [-0.0, 5e-324, -113.0, float("inf")]
    assert repr(array_of_doubles(numbers).tolist()) == repr(numbers)
