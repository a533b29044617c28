"""The table behaves like a dict, however it stores its keys."""

from random import Random

import pytest
from xxhash import xxh3_64_intdigest

from rafter_kv.data.state.table.frozen_keys import FrozenKeys
from rafter_kv.data.state.table.hashing import BUCKET_COUNT, bucket_of, position_of
from rafter_kv.data.state.table.key_table import KEEP, KeyTable, Replaced
from rafter_kv.data.state.table.min_tree import MinTree
from rafter_kv.data.state.table.pages import PAGE_BYTES_MAX
from rafter_kv.data.state.table.records import DATA_BYTES_MAX, NEVER, encode, keys_in
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.slots import SLOT_COUNT, slot_of
from tests.kv.data.state.kit import keys_in_first_buckets
from tests.support.scale import scaled

SIZES = [0, 1, 20, 20, 100, 100, 300, DATA_BYTES_MAX, DATA_BYTES_MAX + 1]
DEADLINES = [0, 0, KEEP, KEEP, 5, 5, 5, NEVER - 1, NEVER, 2**63 - 1]
Contents = dict[bytes, tuple[object, int]]


def plain(value: Value | None) -> object:
    return (value.number, value.data) if isinstance(value, PackedCollection) else value


class Model:
    """A table with a frozen view, and dicts of what both must contain."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.keys = [*keys_in_first_buckets(2, 400), b"", b"k" * 255, b"k" * 256]
        self.buckets = {bucket_of(key) for key in self.keys}
        self.table = KeyTable()
        self.expected: Contents = {}
        self.freeze()

    def freeze(self) -> None:
        views: list[FrozenKeys | None] = []
        self.view, self.frozen = FrozenKeys(self.table, views), {**self.expected}
        views.append(self.view)

    def put(self) -> None:
        random = self.random
        key, data = random.choice(self.keys), random.randbytes(random.choice(SIZES))
        value = PackedCollection(random.randint(1, 6), data) if random.random() < 0.3 else data
        deadline_ms = random.choice([*DEADLINES, *random.sample(range(1, 300), 6)])
        old, old_ms = self.expected.get(key, (None, 0))
        self.view.keep(key)
        assert plain(self.table.get(key)) == old
        replaced = self.table.put(key, value, deadline_ms, random.random() < 0.9)
        if isinstance(replaced, Replaced):
            assert replaced is (Replaced.NOTHING if old is None else Replaced.STRING)
            assert old is None or isinstance(old, bytes)
        else:
            assert plain(replaced) == old
        self.expected[key] = plain(value), old_ms if deadline_ms == KEEP else deadline_ms

    def pop(self, key: bytes | None = None) -> None:
        key = self.random.choice(self.keys) if key is None else key
        self.view.keep(key)
        assert plain(self.table.pop(key)) == self.expected.pop(key, (None, 0))[0]

    def expire(self) -> None:
        order = [(ms, bucket_of(key), key) for key, (_, ms) in self.expected.items() if ms]
        if not order:
            assert (self.table.next_deadline_ms(), self.table.first_due(2**63)) == (None, None)
            return
        deadline_ms, _, key = min(order)
        assert self.table.next_deadline_ms() == deadline_ms
        assert self.table.first_due(deadline_ms - 1) is None
        assert self.table.first_due(deadline_ms) == key
        self.pop(key)

    def migrate_away_and_back(self) -> None:
        table, cut = self.table, self.random.randrange(SLOT_COUNT)
        mask = b"\1" * cut + bytes(SLOT_COUNT - cut)
        for number in self.buckets:
            moving = sorted(key for key in table.keys_in(number) if slot_of(key) < cut)
            page = b"".join(table.slot_records(number, mask))
            assert sorted(keys_in(page) + table.slot_objects(number, mask)) == moving
            assert table.count_slots(number, mask) == len(moving)
            for key in moving:
                self.view.keep(key)
            table.remove_slot_records(number, mask)
            assert table.add_records(number, page) == len(keys_in(page))

    def loaded(self) -> KeyTable:
        table = KeyTable()
        for number in self.buckets:
            pages, values, deadlines = self.view.packed_bucket(number)
            for first in range(0, len(pages), 3):
                table.load_pages(number, first, pages[first : first + 3])
            for key, value in values.items():
                table.put(key, value, deadlines.get(key, 0), True)
        return table

    def restart(self) -> None:
        self.check(self.table, self.expected)
        self.check(self.loaded(), self.frozen)
        self.freeze()
        self.table = self.loaded()
        self.freeze()

    def check(self, table: KeyTable, expected: Contents) -> None:
        for key in self.keys:
            assert (plain(table.get(key)), table.found_ms) == expected.get(key, (None, 0))
        assert sorted(key for at in self.buckets for key in table.keys_in(at)) == sorted(expected)
        assert table.key_count == sum(map(table.count_in, self.buckets)) == len(expected)
        places = [(at, index) for at in sorted(self.buckets) for index in range(table.count_in(at))]
        found = [table.locate(0, index) for index in range(len(places) + 1)]
        assert found == [*places, (BUCKET_COUNT, 0)]
        expiring = {key: ms for key, (_, ms) in expected.items() if ms}
        assert table.expires_count == sum(map(table.expiring_in, self.buckets)) == len(expiring)
        samples = [table.sample_in(at, first, 2, True) for at in self.buckets for first in (0, 1)]
        assert {key: ms for sample in samples for key, ms in sample.items()} == expiring
        assert table.collection_count == sum(type(each) is tuple for each, _ in expected.values())
        assert table.used_bytes == sum(map(table.bytes_of, expected))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(4, 60)))
def test_a_table_and_its_frozen_view_match_a_model_while_it_grows_and_shrinks(seed: int) -> None:
    model = Model(seed)
    steps = ["put", "pop", "expire", "migrate_away_and_back", "restart"]
    for puts in (1000, 10, 200):
        for step in model.random.choices(steps, [puts, 150, 70, 1, 1], k=1000):
            getattr(model, step)()
        model.restart()
    for key in model.keys:
        model.pop(key)
    assert (model.table.used_bytes, model.table.next_deadline_ms()) == (0, None)
    assert model.table.pages.buckets[0].pages == [b""]


def test_keys_with_colliding_hashes_do_not_make_a_page_large() -> None:
    table, keys = KeyTable(), keys_in_first_buckets(2, 400)
    colliding = [key for key in keys if position_of(key) & 0x1000700 == 0]
    for key in colliding:
        table.put(key, bytes(DATA_BYTES_MAX), 0, True)
    assert table.objects[0]
    assert max(map(len, table.pages.buckets[0].pages)) <= PAGE_BYTES_MAX
    assert all(table.get(key) == bytes(DATA_BYTES_MAX) for key in colliding)


def test_a_copy_in_the_middle_of_a_split_or_merge_has_each_record_once() -> None:
    table = KeyTable()
    for key in keys_in_first_buckets(2, 400)[:40]:
        table.put(key, b"", 0, True)
    bucket = table.pages.buckets[0]
    first, last = bucket.pages
    bucket.pages[0] += last
    assert bucket.copy_pages() == [first, last]


def test_scan_positions_are_those_of_earlier_versions() -> None:
    for key in (b"%d" % number for number in range(100)):
        digest = xxh3_64_intdigest(key)
        assert position_of(key) == (digest & 1023) << 24 | digest >> 10 & 0xFFFFFF


RECORD = encode(1, 2, b"key", 0, b"value", 7)


@pytest.mark.parametrize(
    "page",
    [
        RECORD[:-1],
        RECORD + b"\0",
        bytes(7),
        encode(1, SLOT_COUNT, b"k", 0, b"", 0),
        encode(1, 2, b"k", 7, b"", 0),
    ],
)
def test_a_malformed_page_is_refused(page: bytes) -> None:
    with pytest.raises(ValueError, match="malformed"):
        KeyTable().load_pages(0, 0, [page])


def test_the_tree_knows_the_minimum_and_where_it_is() -> None:
    random, tree, values = Random(1), MinTree(), [NEVER] * 100
    for step in range(2000):
        index = random.randrange(min(100, 1 + step * step))
        values[index] = random.choice([NEVER, random.randint(1, 40)])
        tree.set(index, values[index])
        assert tree.minimum == (lowest := min(values))
        assert tree.earliest(3) == [at for at, ms in enumerate(values) if ms == lowest < NEVER][:3]


@pytest.mark.parametrize("deadline_ms", [1, 2**32 - 1, 2**32, 2**48 - 1, 2**48, 2**63 - 1, 2**64])
def test_deadlines_at_the_edges_of_native_integers_are_kept(deadline_ms: int) -> None:
    table = KeyTable()
    table.put(b"k", b"old", 5, True)
    table.put(b"k", b"new", deadline_ms, True)
    table.put(b"k", b"end", KEEP, True)
    assert (table.get(b"k"), table.found_ms) == (b"end", deadline_ms)
    assert table.next_deadline_ms() == deadline_ms
    assert (table.first_due(deadline_ms - 1), table.first_due(deadline_ms)) == (None, b"k")
