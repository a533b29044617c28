import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_kv.data.values.id_table import CHUNK_IDS_MAX, ID_MAX, IdTable


def filled(count: int) -> IdTable:
    table = IdTable()
    for number in range(1, count + 1):
        table.put(number, b"%d" % number)
    return table


def content(table: IdTable) -> dict[int, bytes]:
    return dict(zip(*table.between(0, ID_MAX), strict=True))


STEP = st.tuples(st.sampled_from(["put", "pop", "fork"]), st.integers(1, 2000))


@pytest.mark.slow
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
                assert table.put(entry_id, b"x" * (step % 7)) == model.get(entry_id)
                model[entry_id] = b"x" * (step % 7)
        elif kind == "pop":
            for entry_id in some:
                assert table.pop(entry_id) == model.pop(entry_id, None)
        else:
            originals.append((table, model.copy()))
            table = table.fork(len(originals))
    for each, expected in [*originals, (table, model)]:
        assert content(each) == expected
        assert list(content(each)) == sorted(expected)
        assert len(each) == len(expected)
        assert each.last_below(700) == max([-1, *(at for at in expected if at < 700)])
        assert all(each.get(entry_id) == expected.get(entry_id) for entry_id in range(0, 2100, 9))
        assert all(chunk.ids for chunk in each.chunks)
        assert (each.first_id, each.last_id) == (min(expected or [0]), max(expected or [0]))


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(st.integers(0, 450), st.integers(0, 450), st.integers(0, 250), st.integers(0, 30))
def test_ranges_are_found(first: int, last: int, count: int, removed: int) -> None:
    table = filled(400)
    for entry_id in range(100, 100 + removed * 7, 7):
        table.pop(entry_id)
    expected = [entry_id for entry_id in content(table) if first <= entry_id <= last]
    wanted = count or len(expected)
    assert table.between(first, last, count)[0] == expected[:wanted]


def test_the_cost_of_a_change_does_not_grow_with_the_table() -> None:
    """Forks share all chunks but the one that changes, however many there are."""
    table = filled(200_000)
    fork = table.fork(1)
    fork.pop(100_000)
    fork.put(200_001, b"")
    before = {id(chunk) for chunk in table.chunks}
    assert len([chunk for chunk in fork.chunks if id(chunk) not in before]) == 2
    assert max(len(chunk.ids) for chunk in fork.chunks) <= CHUNK_IDS_MAX
