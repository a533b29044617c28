"""Large collections match a model through changes, forks and the parts of feature level 3."""

import tracemalloc
from random import Random
from typing import Any

import msgpack
import pytest

from rafter_kv.data.values.collection import PART_BYTES
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.data.values.stream import Stream
from tests.support.scale import scaled

KINDS = [HashValue, SetValue, SortedSet, ListValue, Stream]


def reloaded(value: Any) -> Any:
    other = type(value)()
    for part in map(msgpack.packb, value.packed_parts()):
        assert len(part) < 3 * PART_BYTES
        other.take_packed_part(msgpack.unpackb(part))
    assert other.size_bytes == value.size_bytes
    return other


def add(value: Any, model: Any, member: bytes, text: bytes) -> None:
    if isinstance(value, ListValue):
        index = (0, len(model), len(model) // 3)[member[0] % 3]
        value.insert(index, text)
        model.insert(index, text)
    elif isinstance(value, Stream):
        value.append(value.last_id + (1 << 64), [b"field", text])
        model[value.last_id] = [b"field", text]
    elif isinstance(value, SetValue):
        assert value.add(member) == (member not in model)
        model[member] = True
    else:
        model[member] = text if isinstance(value, HashValue) else float(sum(text) % 50)
        value.put(member, model[member])


def check(value: Any, model: Any) -> None:
    assert len(value) == len(model)
    if isinstance(value, ListValue):
        assert value.range(0, len(value)) == model
        return
    table = value.entries if isinstance(value, Stream) else value.table
    assert dict(table.items()) == {key: table.get(key) for key in model} == model
    if isinstance(value, SortedSet):
        entries = sorted((score, member) for member, score in model.items())
        assert value.order().between(0, 5) == entries[:5]
        assert [*value.order()] == entries
        assert [*map(value.order().position, entries[::7])] == [*range(0, len(entries), 7)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(1, 10)))
@pytest.mark.parametrize("kind", KINDS)
def test_a_collection_matches_its_model_while_it_grows_and_shrinks(kind: Any, seed: int) -> None:
    random, value = Random(seed), kind()
    model: Any = [] if kind is ListValue else {}
    for added, kept in ((3000, 1.0), (3000, 0.9), (500, 0.4), (0, 0.05), (2000, 1.0)):
        original, before, value = value, model.copy(), value.fork()
        for number in random.choices(range(9000), k=added):
            member = (b"%d" % number).ljust((255, 256, *[0] * 30)[number % 32])
            add(value, model, member, random.randbytes(random.choice((0, 4, 4, 4, 9, 300))))
        for key in [key for key in model if random.random() > kept]:
            if kind is ListValue:
                assert value.pop(len(key) == 4) == model.pop(0 if len(key) == 4 else -1)
            else:
                assert value.remove(key)
                del model[key]
        if before:
            check(reloaded(original), before)
        check(value, model)
        parts, value = [*value.image_parts()], reloaded(value)
        assert [*value.image_parts()] == parts
        check(value, model)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "bytes_max"), [*zip(KINDS, (50, 30, 75, 25, 30), strict=True)])
def test_a_large_collection_is_compact_and_knows_its_size(kind: Any, bytes_max: int) -> None:
    value, count = kind(), 20_000
    for number in range(count):
        add(value, [] if kind is ListValue else {}, b"member:%08d" % number, b"text:%05d" % number)
    tracemalloc.start()
    try:
        value = reloaded(value)
        used_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert used_bytes < bytes_max * count
    assert value.memory_bytes == pytest.approx(used_bytes, rel=0.3)


def test_the_top_of_a_large_sorted_set_follows_each_change() -> None:
    ranking = SortedSet()
    for number in range(3000):
        ranking.put(b"%d" % number, float(number))
    ranking.order().between(0, 2).reverse()
    assert ranking.order().between(0, 2) == [(0, b"0"), (1, b"1")]
    ranking.put(b"7", 0.5)
    assert ranking.order().between(0, 2) == [(0, b"0"), (0.5, b"7")]


def test_long_members_do_not_make_a_part_large() -> None:
    members = SetValue(b"%02000d" % number for number in range(1500))
    assert [*reloaded(members).table.members()] == [*members.table.members()]


@pytest.mark.slow
def test_the_names_of_expiring_fields_count_while_they_are_indexed() -> None:
    value, fields = ExpiringHash(), [b"%0200d" % number for number in range(3000)]
    for field in fields:
        value.put(field, b"")
    plain_bytes = value.memory_bytes
    for field in fields * 2:
        value.set_deadline(field, 1000)
    assert value.fork().memory_bytes == value.memory_bytes > plain_bytes + 200 * len(fields)
    for field in fields:
        value.persist(field)
    assert value.memory_bytes == plain_bytes
