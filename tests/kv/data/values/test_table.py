from collections import Counter
from itertools import chain

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_kv.data.state.seeded_random import SeededRandom
from rafter_kv.data.values.table import BUCKET_MEMBERS_MAX, Table


def filled(count: int) -> Table:
    table = Table()
    for number in range(count):
        table.put(b"m%d" % number, number)
    return table


def copied(table: Table) -> Table:
    """Do what an image does."""
    copy = Table()
    copy.begin_with(table.bucket_count)
    for member, value in table.items():
        copy.restore(member, value)
    return copy


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(st.booleans(), st.integers(0, 6 * BUCKET_MEMBERS_MAX)), max_size=30))
def test_a_table_holds_what_a_dict_would(steps: list[tuple[bool, int]]) -> None:
    table, model = Table(), dict[bytes, int]()
    for is_put, end in steps:
        for number in range(end // 2, end):
            member = b"m%d" % number
            if is_put:
                assert table.put(member, number) == (member not in model)
                model[member] = number
            else:
                assert table.pop(member) == model.pop(member, None)
    assert len(table) == len(model)
    assert dict(table.items()) == model
    assert all(table.get(member) == value for member, value in model.items())


@pytest.mark.slow
def test_buckets_split_and_merge_so_that_none_grows_large() -> None:
    table = filled(50 * BUCKET_MEMBERS_MAX)
    sizes = [len(bucket) for bucket in table.allocations()]
    assert len(sizes) == 50
    assert max(sizes) < 3 * BUCKET_MEMBERS_MAX
    for number in range(50 * BUCKET_MEMBERS_MAX - 10):
        table.pop(b"m%d" % number)
    assert table.bucket_count == 1


@pytest.mark.slow
def test_a_table_restored_from_a_snapshot_keeps_its_order() -> None:
    table = filled(5000)
    for number in range(0, 5000, 3):
        table.pop(b"m%d" % number)
    copy = copied(table)
    for each in (table, copy):
        for number in range(9000):
            each.put(b"m%d" % (7 * number), 1)
        for number in range(8000):
            each.pop(b"m%d" % (5 * number))
    assert list(table.items()) == list(copy.items())
    assert table.bucket_count == copy.bucket_count


@pytest.mark.slow
@pytest.mark.parametrize("count", [10, 5000])
def test_a_fork_and_its_original_do_not_see_each_other(count: int) -> None:
    table = filled(count)
    before = list(table.items())
    fork = table.fork()
    for number in range(0, 2 * count, 2):
        fork.put(b"m%d" % number, -1)
        fork.pop(b"m%d" % (number + 1))
    assert list(table.items()) == before
    assert {value for _, value in fork.items()} == {-1}
    assert len(fork) == count


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 100, 5000])
def test_a_scan_finds_each_member_that_stays_once_while_others_come_and_go(count: int) -> None:
    table = filled(count)
    found = Counter[bytes]()
    position, step = 0, 0
    while True:
        position, members = table.scan(position, 50)
        found.update(members)
        if not position:
            break
        step += 1
        for number in range(200):
            table.put(b"new%d" % (200 * step + number), 0)
            table.pop(b"new%d" % (200 * (step // 2) + number))
    assert all(found[b"m%d" % number] == 1 for number in range(count))
    assert max(found.values()) == 1


def test_a_scan_position_out_of_range_is_refused() -> None:
    with pytest.raises(ValueError, match="out of range"):
        filled(3).scan(1 << 32, 10)


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 20, 3000])
def test_each_member_is_picked_as_often_as_others(count: int) -> None:
    table, chance = filled(count), SeededRandom(5)
    picked = Counter(table.pick(chance.below) for _ in range(20 * count))
    assert len(picked) == count
    assert max(picked.values()) < 60


@pytest.mark.parametrize("count", [0, 1, 7, 90, 100, 200])
def test_a_sample_has_different_members(count: int) -> None:
    sample = [*chain(*filled(100).sample(count, SeededRandom(5).below))]
    assert len(sample) == len(set(sample)) == min(count, 100)


def test_a_negative_sample_may_repeat_members() -> None:
    assert len([*chain(*filled(3).sample(-50, SeededRandom(5).below))]) == 50
    assert [*chain(*Table().sample(-50, SeededRandom(5).below))] == []


def test_arrays_of_equal_size_are_each_scanned_as_their_dict_is() -> None:
    for prefix in (b"a", b"b", b"a"):
        table = Table()
        for number in range(300):
            table.put(prefix + b"%d" % number, True)
        position = -1
        while position:
            packed = Table()
            assert packed.take_array(table.as_array(1), False, 512)
            page = packed.scan(max(position, 0), 10)
            assert page == table.scan(max(position, 0), 10)
            position = page[0]
