"""No result depends on whether a collection is packed, compact or in use."""

from random import Random
from typing import Any

import msgpack
import pytest

from rafter_core.slices import finish
from rafter_kv.data.state.seeded_random import SeededRandom
from rafter_kv.data.types.registry import NUMBERS
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.packed_array import as_plain, is_dense
from rafter_kv.data.values.packed_collection import PackedCollection, pack
from rafter_kv.data.values.packed_order import PackedOrder
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet
from tests.support.scale import scaled

KINDS = [HashValue, SetValue, SortedSet, ListValue, ExpiringHash]
SCORES = (0.0, -0.0, 1.0, 1.0, -2.5, float("inf"), 1e-300, 10752.0, -7.0, 2e12)
"""10752 has the byte 0xC5."""


def text(random: Random, size: int) -> bytes:
    """Return strings that contain the encoded form of others, and some long ones."""
    name = b"%d" % random.randrange(2 * size)
    forms = [b"", msgpack.packb(name), name.ljust(70, b"\xc5"), name.ljust(256, b"\xc4")]
    return random.choice(forms) if random.random() < 1 / size else name


def change(value: Any, random: Random, size: int) -> object:
    member, other, is_added = text(random, size), text(random, size), len(value) < size
    if isinstance(value, ListValue):
        return change_list(value, random, member, is_added)
    if not is_added and random.random() < 0.8:
        if isinstance(value, SortedSet) and random.random() < 0.3:
            first = random.choice((0, len(value) - 1, len(value) // 2))
            return value.remove_between(first, first + random.randint(1, 2))
        if isinstance(value, ExpiringHash) and random.random() < 0.3:
            return value.remove_expired(random.randrange(9), 2), value.persist(member)
        return value.remove(member)
    if isinstance(value, SetValue):
        return value.add(member)
    if isinstance(value, SortedSet):
        return value.put(member, random.choice((*SCORES, random.random())))
    is_new = value.put(member, other)
    if isinstance(value, ExpiringHash) and random.random() < 0.8:
        value.set_deadline(member, random.randint(1, 2 * size))
    return is_new


def change_list(value: ListValue, random: Random, element: bytes, is_added: bool) -> object:
    way, at_left, index = random.randrange(3), random.random() < 0.5, random.randint(0, len(value))
    if is_added and way == 2 and index < len(value):
        value.put(index, element)
    elif is_added:
        value.insert(index, element) if way else value.push(element, at_left)
    elif way == 2:
        return [each for chunk in value.cut(random.randrange(3), at_left) for each in chunk]
    else:
        return finish(value.remove(element, 2, at_left)) if way else value.pop(at_left)
    return None


def look(value: Any, random: Random, size: int) -> object:
    member, index = text(random, size), random.randrange(len(value))
    if isinstance(value, ListValue):
        places = [at for page in value.positions(member, index % 2 == 0, index + 9) for at in page]
        return value.get(index), value.range(index, min(index + 3, len(value))), places
    table, below = value.table, SeededRandom(index).below
    seen = [table.get(member), table.pick(below), table.scan(random.randrange(1 << 32), 5)]
    seen += [[*table.sample(2, below)], table.has_longer(64)]
    if isinstance(value, SortedSet):
        order, entry = value.order(), (random.choice(SCORES), member)
        seen += [order.position(entry), order.between(index, index + 4), order.at(0), order.at(-1)]
        seen += [order.end_score(False) + 0.0, order.end_score(True) + 0.0]
    if isinstance(value, ExpiringHash):
        seen += [value.first_deadline_ms(), value.expired_count(index), value.get_at(member, index)]
    return seen


def rested(value: Any) -> Any:
    packed = pack(value, may_be_dense=len(value) % 5 > 0)
    if packed is None:
        value.compact()
        return value
    assert [as_plain(packed.data)] == [msgpack.packb(part) for part in value.image_parts()]
    return packed.unpack()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(1, 10)))
@pytest.mark.parametrize("size", [8, 16, 128, 300, 512, 1100])
@pytest.mark.parametrize("kind", KINDS)
def test_a_collection_that_rests_between_commands_behaves_like_one_in_use(
    kind: Any, size: int, seed: int
) -> None:
    busy, idle, chance = kind(), kind(), Random(seed)
    for value in (busy, idle):
        random = Random(seed)
        while len(value) < size - 2:
            change(value, random, size)
    for step in range(scaled(50 if size < 300 else 20, 400)):
        original, before = idle, [*idle.image_parts()]
        is_forked = chance.random() < 0.2
        idle = idle.fork() if is_forked else rested(idle) if chance.random() < 0.6 else idle
        for act in (look, change):
            one, other = (repr(act(each, Random(step), size)) for each in (busy, idle))
            assert one == other
        assert repr([*idle.image_parts()]) == repr([*busy.image_parts()])
        assert idle.size_bytes == busy.size_bytes
        assert not is_forked or [*original.image_parts()] == before


@pytest.mark.slow
@pytest.mark.parametrize("scores", [SCORES, (0.0,)], ids=["mixed", "equal"])
@pytest.mark.parametrize("size", [3, 20, 128])
def test_a_packed_sorted_set_reads_and_removes_the_range_between_two_searches(
    size: int, scores: tuple[float, ...]
) -> None:
    random, busy = Random(size), SortedSet()
    while len(busy) < size:
        busy.put(text(random, size), random.choice(scores))
    entries = [*busy.order()]
    for _ in range(60):
        idle = rested(busy)
        order = idle.order()
        assert isinstance(order, PackedOrder)
        low, high = ((random.choice(scores), text(random, size)) for _ in range(2))
        start, stop = order.position(low), order.position(high)
        assert order.between(start, stop) == [each for each in entries if low <= each < high]
        assert order.between(start + 1, stop) == entries[start + 1 : stop]
        assert order.between(start, stop + 1) == entries[start : stop + 1]
        finish(idle.discard_between(start, max(start, stop), order))
        assert [*idle.order()] == [each for each in entries if not low <= each < high]


@pytest.mark.parametrize("kind", KINDS[:4])
def test_a_few_commands_do_not_decode_a_packed_collection_but_many_do(kind: Any) -> None:
    value, random = kind(), Random(1)
    while len(value) < 100:
        change(value, random, 100)
    value = rested(value)
    look(value, random, 100)
    change(value, random, 100)
    assert value.is_in_place
    for _ in range(300):
        change(value, random, 100)
    assert not value.is_in_place or kind is ListValue


@pytest.mark.parametrize(
    ("kind", "items"),
    [
        (SetValue, [2, *[b"%d" % number for number in range(300)]]),
        (SortedSet, [1, *[each for number in range(300) for each in (b"%d" % number, 1.5)]]),
        (HashValue, [1, b"field", bytes(60_000)]),
        (ListValue, [bytes(60_000)]),
    ],
)
def test_what_only_older_versions_packed_is_still_read(kind: Any, items: list[Any]) -> None:
    value, expected = PackedCollection(NUMBERS[kind], msgpack.packb(items)).unpack(), kind()
    expected.take_part(items)
    assert [*rested(value).image_parts()] == [*expected.image_parts()]
    assert value.size_bytes == expected.size_bytes


NUMBERS_AND_NOT = [
    *(b"%d" % (sign * (2**bits + more)) for bits in (0, 6, 15, 32, 59, 63) for more in (-1, 0)
      for sign in (1, -1)),
    b"-0", b"007", b"+1", b"-", b"", b" 1", b"1.5", b"9" * 19, b"9" * 20,
]  # fmt: skip
DENSE_LIST = bytes.fromhex("c1 0005 000011 87 012c d3989680 e101 c403303037")
"""A sample of the format of feature level 4."""


def test_a_dense_array_has_numbers_in_binary() -> None:
    elements = [b"7", b"300", b"10000000", b"-1", b"007"]
    packed = pack(ListValue(elements), may_be_dense=True)
    assert packed is not None
    assert packed.data == DENSE_LIST
    assert [*packed.image_parts()] == [elements]


@pytest.mark.parametrize("kind", [ListValue, SetValue])
def test_a_dense_array_keeps_each_string_as_it_was_written(kind: Any) -> None:
    value = kind([b"1234567", b"2345678", b"3456789", *NUMBERS_AND_NOT])
    dense, plain = pack(value, may_be_dense=True), pack(value)
    assert dense is not None
    assert plain is not None
    assert (is_dense(dense.data), is_dense(plain.data)) == (True, False)
    assert [*dense.image_parts()] == [*value.image_parts()]
    assert dense.unpack().size_bytes == value.size_bytes
    again = pack(dense.unpack())
    assert again is not None
    assert again.data == plain.data


@pytest.mark.slow
@pytest.mark.parametrize(("start", "stop"), [(1, 2599), (300, 1200), (0, 2000), (2300, 2600)])
def test_removing_a_long_range_leaves_the_table_that_single_removals_leave(
    start: int, stop: int
) -> None:
    one = SortedSet()
    for number in range(2600):
        one.put(b"%d" % number, float(number % 7))
    before, filtered, popped = [*one.image_parts()], one.fork(), one.fork()
    finish(filtered.discard_between(start, stop))
    for _, member in one.order().between(start, stop):
        popped.remove(member)
    assert [*filtered.image_parts()] == [*popped.image_parts()]
    assert [*filtered.order()] == [*popped.order()]
    assert filtered.size_bytes == popped.size_bytes
    assert [*one.image_parts()] == before
