import tracemalloc
from collections.abc import Callable
from random import Random

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_kv.data.commands.stream_access import entry_replies, entry_reply
from rafter_kv.data.values.entry_chunk import CHUNK_ENTRIES_MAX, pack_fields
from rafter_kv.data.values.entry_table import EntryTable
from rafter_kv.data.values.id_table import ID_MAX, SEQUENCE_BITS, split_id
from rafter_kv.data.values.stream import Stream


def filled(count: int) -> EntryTable:
    table = EntryTable()
    for number in range(1, count + 1):
        table.append(split_id(number), [b"f", b"%d" % number])
    return table


def check(table: EntryTable, model: dict[int, list[bytes]], random: Random) -> None:
    ids = [*model]
    assert [*table.items()] == [*model.items()]
    assert (len(table), table.first_id, table.last_id) == (len(ids), *[*ids, 0][:1], [0, *ids][-1])
    assert table.size_bytes == sum(len(pack_fields(fields)) for fields in model.values())
    for _ in range(30):
        near = [random.choice([*ids, 1, ID_MAX]) + random.choice((-1, 0, 1, 999)) for _ in "ab"]
        first, last, count = *(min(each, ID_MAX) for each in near), random.choice((1, 7, 9999))
        expected = [entry_id for entry_id in ids if first <= entry_id <= last]
        assert (table.get(first), table.has(first)) == (model.get(first), first in model)
        assert table.count_between(first, last, count) == len(expected[:count])
        order = expected[:count]
        assert table.between(first, last, count) == (order, [model[at] for at in order])
        for find, order in ((table.spans, expected), (table.spans_backwards, expected[::-1])):
            replies = entry_replies(find(first, last, count), find == table.spans_backwards)
            assert replies == [entry_reply(at, model[at]) for at in order[:count]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ms_bits", "sequence_bits"), [(0, 2), (2, 0), (9, 9), (30, 3), (20, 28), (52, 0), (50, 63)]
)
def test_a_stream_holds_what_a_dict_would(ms_bits: int, sequence_bits: int) -> None:
    random, stream, model = Random(ms_bits), Stream(), dict[int, list[bytes]]()
    for kept in (1.0, 0.9, 0.3, 0.01, 0.8):
        original, before, stream = stream, model.copy(), stream.fork()
        for _ in range(230):
            entry_id = (stream.last_id >> SEQUENCE_BITS) + random.getrandbits(ms_bits)
            entry_id = entry_id << SEQUENCE_BITS | random.getrandbits(sequence_bits)
            text = b"v" * random.choices((0, 9, 300, 3060, 3072, 5000), (9, 90, 9, 1, 1, 1))[0]
            fields = random.choices([[b"a", text, b"b", b"1"], [b"c", text]], (9, 1))[0]
            stream.append(max(entry_id, stream.last_id + 1), fields)
            model[stream.last_id] = fields
        for entry_id in [each for each in model if random.random() > kept]:
            assert stream.remove(entry_id)
            assert not stream.remove(entry_id)
            del model[entry_id]
        check(original.entries, before, random)
        check(stream.entries, model, random)
        parts, stream = stream.packed_parts() if kept > 0.5 else stream.image_parts(), Stream()
        for part in parts:
            stream.take_packed_part(msgpack.unpackb(msgpack.packb(part)))
        check(stream.entries, model, random)
    stream.entries.trim(0, ID_MAX + 1, 0, is_exact=True)
    assert stream.entries.memory_bytes == stream.entries.size_bytes == 0


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(st.integers(0, 450), st.integers(1, 450), st.booleans())
def test_trimming_leaves_the_highest_ids(keep: int, below: int, by_count: bool) -> None:
    table = filled(400)
    original = [*table.items()]
    below, keep = (ID_MAX + 1, keep) if by_count else (below, 0)
    count = max(0, min(below - 1, 400 - keep))
    about = table.fork(1)
    parts = about.trim(keep, below, 0, is_exact=False)
    assert len(about) == 400 - count // CHUNK_ENTRIES_MAX * CHUNK_ENTRIES_MAX
    assert sum(map(len, parts)) == 400 - len(about)
    table.trim(keep, below, 0, is_exact=True)
    check(table, dict(original[count:]), Random(1))


def test_a_limit_bounds_what_trimming_removes() -> None:
    table = filled(1000)
    table.trim(0, ID_MAX + 1, 250, is_exact=False)
    assert len(table) == 800


def test_an_id_that_is_out_of_order_is_refused() -> None:
    table = EntryTable()
    with pytest.raises(ValueError, match="no chunk"):
        table.restore(5, [], -1, 0)
    table.restore(5, [], 3, 0)
    for wrong, removed in ((5, -1), (4, -1), (ID_MAX + 1, -1), (5, 0)):
        with pytest.raises(ValueError, match="out of order"):
            table.restore(wrong, [], removed, 0)
    table.restore(6, [], 0, 0)
    assert [*map(len, table.chunks)] == [1, 1]


def test_a_fork_shares_all_chunks_that_do_not_change() -> None:
    table = filled(2050)
    fork = table.fork(1)
    fork.pop(1000)
    fork.append(split_id(2051), [b"f", b""])
    assert len({*fork.chunks} - {*table.chunks}) == 2


def test_deleting_a_long_entry_frees_it() -> None:
    table = filled(3)
    table.append(split_id(4), [b"f", bytes(100_000)])
    table.pop(4)
    assert table.memory_bytes < 1000


def _page_view(random: Random) -> list[bytes]:
    return [b"type", b"view", b"user", b"%d" % random.randrange(9000), b"path", b"/page/12"]


def _numbers(random: Random) -> list[bytes]:
    return [text for n in range(10) for text in (b"sensor-%d" % n, b"%d" % random.randrange(100))]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("make", "count", "valkey_bytes"),
    [(_page_view, 4, 4300), (_page_view, 99, 4300), (_page_view, 600, 22_000),
     (_numbers, 99, 4300), (_numbers, 600, 22_000)],
)  # fmt: skip
def test_a_short_stream_is_compact_while_it_is_written(
    make: Callable[[Random], list[bytes]], count: int, valkey_bytes: int
) -> None:
    random = Random(1)
    tracemalloc.start()
    try:
        streams = [Stream() for _ in range(5)]
        for stream in streams:
            for number in range(count):
                stream.append(1_800_000_000_000 + 7 * number << SEQUENCE_BITS, make(random))
        used_bytes = tracemalloc.get_traced_memory()[0] / len(streams)
    finally:
        tracemalloc.stop()
    assert used_bytes < 1.5 * valkey_bytes
    assert streams[0].memory_bytes == pytest.approx(used_bytes, rel=0.35)
