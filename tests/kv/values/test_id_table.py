import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_kv.values.id_table import CHUNK_IDS_MAX, ID_MAX, IdTable


def filled(count: int) -> IdTable:
    table = IdTable()
    for number in range(1, count + 1):
        table.put(number, b"%d" % number)
    return table


def content(table: IdTable) -> dict[int, bytes]:
    return dict(zip(*table.between(0, ID_MAX), strict=True))


STEP = st.tuples(st.sampled_from(["put", "pop", "remove", "fork"]), st.integers(1, 2000))


@settings(max_examples=30, deadline=None)
@given(st.lists(STEP, max_size=30), st.randoms(use_true_random=False))
def test_a_table_holds_what_a_dict_would(
    steps: list[tuple[str, int]], chance: random.Random
) -> None:
    table, model = IdTable(), dict[int, bytes]()
    originals: list[tuple[IdTable, dict[int, bytes]]] = []
    for step, (kind, number) in enumerate(steps):
        some = sorted({chance.randint(1, number) for _ in range(300)})
        if kind == "put":
            for entry_id in chance.sample(some, len(some)):
                assert table.put(entry_id, b"x" * (step % 7)) == (entry_id not in model)
                model[entry_id] = b"x" * (step % 7)
        elif kind == "pop":
            for entry_id in some:
                assert table.pop(entry_id) == model.pop(entry_id, None)
        elif kind == "remove":
            table.remove_all(some)
            for entry_id in some:
                model.pop(entry_id, None)
        else:
            originals.append((table, model.copy()))
            table = table.fork(len(originals))
    for each, expected in [*originals, (table, model)]:
        assert content(each) == expected
        assert list(content(each)) == sorted(expected)
        assert len(each) == len(expected)
        assert each.size_bytes == sum(map(len, expected.values()))
        assert all(each.get(entry_id) == expected.get(entry_id) for entry_id in range(0, 2100, 9))
        assert all(chunk.ids for chunk in each.chunks)
        assert (each.first_id, each.last_id) == (min(expected or [0]), max(expected or [0]))


@settings(max_examples=200, deadline=None)
@given(st.integers(0, 450), st.integers(0, 450), st.integers(0, 250), st.integers(0, 30))
def test_ranges_are_found_in_both_directions(
    first: int, last: int, count: int, removed: int
) -> None:
    table = filled(400)
    for entry_id in range(100, 100 + removed * 7, 7):
        table.pop(entry_id)
    expected = [entry_id for entry_id in content(table) if first <= entry_id <= last]
    wanted = count or len(expected)
    assert table.between(first, last, count)[0] == expected[:wanted]
    assert table.between_backwards(first, last, count)[0] == expected[::-1][:wanted]
    assert table.between_backwards(first, last, count)[1] == [
        b"%d" % entry_id for entry_id in expected[::-1][:wanted]
    ]


@settings(max_examples=100, deadline=None)
@given(st.integers(0, 450), st.integers(1, 450), st.booleans())
def test_trimming_leaves_the_highest_ids(keep: int, below: int, by_count: bool) -> None:
    table, original = filled(400), filled(400)
    below = ID_MAX + 1 if by_count else below
    keep = keep if by_count else 0
    exact = [
        entry_id
        for at, entry_id in enumerate(content(table))
        if entry_id < below and at + keep < 400
    ]
    about = table.fork(1)
    parts = about.trim(keep, below, 0, is_exact=False)
    assert len(about) == 400 - len(exact) // CHUNK_IDS_MAX * CHUNK_IDS_MAX
    assert sum(map(len, parts)) == 400 - len(about)
    table.trim(keep, below, 0, is_exact=True)
    assert list(content(table)) == list(content(original))[len(exact) :]
    assert table.size_bytes == sum(map(len, content(table).values()))


def test_a_limit_bounds_what_trimming_removes() -> None:
    table = filled(1000)
    table.trim(0, ID_MAX + 1, 250, is_exact=False)
    assert len(table) == 800


def test_an_id_that_is_out_of_order_is_refused() -> None:
    table = IdTable()
    with pytest.raises(ValueError, match="no chunk"):
        table.restore(5, b"")
    table.begin_chunk(3)
    table.restore(5, b"")
    for wrong in (5, 4, ID_MAX + 1):
        with pytest.raises(ValueError, match="out of order"):
            table.restore(wrong, b"")
    table.begin_chunk(0)
    with pytest.raises(ValueError, match="out of order"):
        table.restore(5, b"")
    table.restore(6, b"")
    assert len(table) == 2


def test_the_cost_of_a_change_does_not_grow_with_the_table() -> None:
    """Forks share all chunks but the one that changes, however many there are."""
    table = filled(200_000)
    fork = table.fork(1)
    fork.pop(100_000)
    fork.put(200_001, b"")
    before = {id(chunk) for chunk in table.chunks}
    assert len([chunk for chunk in fork.chunks if id(chunk) not in before]) == 3, "one is sealed"
    assert max(len(chunk.ids) for chunk in fork.chunks) <= CHUNK_IDS_MAX
