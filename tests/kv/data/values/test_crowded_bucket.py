"""Members whose hashes collide get a bucket with logarithmic costs, and the usual order."""

from itertools import count, islice

import msgpack
import pytest
from xxhash import xxh3_64_digest, xxh3_64_intdigest

from rafter_core.slices import finish
from rafter_kv.data.state.seeded_random import SeededRandom
from rafter_kv.data.values.crowded_bucket import CrowdedBucket
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.table import Lookup, Table


def place(member: bytes) -> int:
    return int(f"{xxh3_64_intdigest(member) & 0xFFFFFFFF:032b}"[::-1], 2)


def in_first_bucket(length: int) -> list[bytes]:
    names = (b"%d" % number for number in count())
    return [*islice((name for name in names if not xxh3_64_intdigest(name) & 7), length)]


def crowded_count(table: Table) -> int:
    return sum(len(each) for each in table.allocations() if isinstance(each, CrowdedBucket))


def scanned(table: Table) -> list[list[bytes]]:
    position, page = table.scan(1, 10)
    pages = [page]
    while position:
        position, page = table.scan(position, 10)
        pages.append(page)
    return pages


@pytest.mark.slow
def test_a_bucket_with_all_members_keeps_their_order_through_changes_and_snapshots() -> None:
    members = in_first_bucket(6000)
    original = SetValue(members)
    value, kept = original.fork(), members[::2]
    assert crowded_count(original.table) == 6000
    assert original.memory_bytes > 200 * 6000
    for member in members[1::2]:
        assert value.remove(member)
    assert ([*value.table.members()], [*original.table.members()]) == (kept, members)
    loaded = SetValue()
    for part in value.packed_parts():
        loaded.take_packed_part(msgpack.unpackb(msgpack.packb(part)))
    assert crowded_count(loaded.table) == 0
    assert scanned(value.table) == scanned(loaded.table)
    picks = [[*each.table.sample(-50, SeededRandom(1).below)] for each in (value, loaded)]
    assert picks[0] == picks[1]
    for member in kept[10:]:
        value.remove(member)
    assert [*value.table.members()] == kept[:10]
    assert value.memory_bytes < 3000


@pytest.mark.slow
def test_members_with_equal_tags_are_not_compared_one_by_one() -> None:
    names = (b"%d" % number for number in count())
    alike = [*islice((name for name in names if xxh3_64_digest(name)[:2] < b"\0\2"), 16)]
    value = SetValue(b"other:%d" % number for number in range(600))
    value.compact()
    for member in alike:
        assert value.add(member)
    assert crowded_count(value.table) == 616
    assert [*value.table.members()][600:] == alike


@pytest.mark.parametrize("length", [129, 1000, 3000])
def test_a_scan_returns_pages_in_the_order_of_the_reversed_hashes(length: int) -> None:
    value = SetValue(b"%d" % number for number in range(length))
    for number in range(3):
        value.compact()
        pages = scanned(value.table)
        assert [each for page in pages for each in page] == sorted(value.table.members(), key=place)
        assert max(map(len, pages)) == 10
        value.remove(b"%d" % number)
        value.add(b"new:%d" % number)


@pytest.mark.slow
def test_colliding_members_are_gathered_into_their_bucket_and_found_by_a_lookup() -> None:
    members, table = in_first_bucket(5000), Table()
    table.gather(len(members))
    for member in members:
        table.put(member, True)
    finish(table.settle())
    assert crowded_count(table) == 5000
    assert [*table.image_parts(5, 8)] == [*SetValue(members).image_parts()]
    lookup = Lookup(table, len(members))
    assert all(lookup.get(member) for member in members)
    assert lookup.get(b"missing") is None
