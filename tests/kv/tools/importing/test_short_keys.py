"""Files and snapshots give the same keys whether short ones come together or alone."""

from __future__ import annotations

import io
import random
from collections.abc import Iterable, Iterator

import pytest

from rafter_core.slices import finish
from rafter_kv.data.commands.plain_values import keep_parts
from rafter_kv.data.rdb.errors import RdbFileError
from rafter_kv.data.rdb.file_reader import Entry, RdbFile, entry_at
from rafter_kv.data.rdb.file_writer import RdbWriter
from rafter_kv.data.rdb.short_keys import ShortKeys, plain_of, read_short_value
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.value_reader import read_value
from rafter_kv.data.rdb.values import HashData, JsonData, SetData
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.values.packed_collection import pack
from rafter_kv.tools.backup.backup_entries import gathered_content, snapshot_content
from rafter_kv.tools.importing.import_commands import key_count, named, unexpired
from tests.fuzz.redis_formats import body_seeds
from tests.kv.tools.backup.backups import image
from tests.kv.tools.importing.imports import entry, random_value


def random_entries(seed: int) -> Iterator[Entry]:
    draw = random.Random(seed)
    for number in range(120):
        others = (JsonData(b"[1]"), HashData({b"a": b"1"}, {b"a": 7000}))
        value = draw.choice(others) if number % 10 == 9 else random_value(draw)
        expires_ms = draw.choice((None, 500, 5000))
        yield Entry(number // 50, b"%d" % number, expires_ms, value, iter(()))


def keys_of(content: Iterable[object]) -> Iterator[tuple[int, bytes, int | None, object]]:
    for found in content:
        if isinstance(found, ShortKeys):
            yield from keys_of(entry_at(found, at) for at in range(len(found)))
        elif isinstance(found, Entry):
            yield found.database, found.key, found.expires_ms, [found.value, *found.more]


def file_of(entries: Iterable[Entry]) -> bytes:
    file = io.BytesIO()
    writer = RdbWriter(file.write)
    for each in entries:
        writer.add(each)
    writer.finish()
    return file.getvalue()


def short_count(content: Iterable[object]) -> int:
    return sum(len(found) for found in content if isinstance(found, ShortKeys))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_a_file_has_the_same_keys_in_the_same_order(seed: int) -> None:
    data = file_of(random_entries(seed))
    assert [*keys_of(RdbFile(io.BytesIO(data)).content())] == [*keys_of(random_entries(seed))]
    assert short_count(RdbFile(io.BytesIO(data)).content()) > 50


def test_the_keys_before_the_damage_of_a_file_are_yielded() -> None:
    data = file_of(entry(key) for key in (b"a", b"b", b"c"))
    keys = keys_of(RdbFile(io.BytesIO(data[:-11])).content())
    assert [next(keys)[1], next(keys)[1]] == [b"a", b"b"]
    with pytest.raises(RdbFileError) as caught:
        next(keys)
    assert caught.value.key == b"c"


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_a_snapshot_has_the_same_keys(seed: int) -> None:
    databases = Databases()
    for each in random_entries(seed):
        value = finish(keep_parts(iter([each.value])))
        packed = None if isinstance(value, bytes) else pack(value, may_be_dense=True)
        stored = value if packed is None else packed
        databases.open(each.database).put(each.key, stored, b"", each.expires_ms)
    chunks = [*image(databases)]
    expected = sorted(keys_of(snapshot_content(chunks, 1000)))
    assert sorted(keys_of(gathered_content(chunks, 1000))) == expected
    assert len(expected) == 120
    assert short_count(gathered_content(chunks, 1000)) > 30


def test_a_value_of_any_form_is_short_only_if_the_general_reader_agrees() -> None:
    draw, short = random.Random(1), 0
    for body in 20 * body_seeds(draw):
        damaged = bytearray(body)
        if draw.random() < 0.8:
            damaged[draw.randrange(len(body))] = draw.randrange(32)
        kind, data = damaged[0], bytes(damaged[1:])
        source, general = Source(data), Source(data)
        value = read_short_value(kind, source)
        if value is not None:
            short += 1
            assert [plain_of(value)] == [*read_value(kind, general)]
        assert source.offset == general.offset
    assert short > 1000


def test_a_file_with_a_member_twice_is_refused() -> None:
    with pytest.raises(RdbFileError, match="twice"):
        [*RdbFile(io.BytesIO(file_of([entry(b"k", SetData([b"a", b"a"]))]))).content()]


def test_short_keys_are_chosen_by_name_and_by_deadline() -> None:
    keys = ShortKeys(3)
    for key, expires_ms in ((b"a", 20), (b"b", None), (b"c", 10)):
        assert keys.add(key, expires_ms, b"$" + key)
    assert keys.earliest_ms == 10
    assert [key_count(unexpired(keys, now_ms)) for now_ms in (9, 10, 20)] == [3, 2, 1]
    assert [*keys_of([named(keys, b"a".__eq__)])] == [(3, b"a", 20, [b"a"])]
    assert named(keys, b"d".__eq__) is None
