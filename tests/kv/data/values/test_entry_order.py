import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_kv.data.values.entry_order import EntryOrder

Entries = list[tuple[float, bytes]]
COUNT = 5000


def entries(count: int) -> Entries:
    return [(float(number % 9), b"%d" % number) for number in range(count)]


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(
    st.integers(0, COUNT),
    st.lists(
        st.tuples(
            st.sampled_from(["add", "remove", "cut"]),
            st.integers(0, COUNT),
            st.integers(0, COUNT // 2),
        ),
        max_size=12,
    ),
)
def test_entry_order_matches_a_sorted_list_and_forks_are_independent(
    begin_with: int, steps: list[tuple[str, int, int]]
) -> None:
    order, present = EntryOrder(entries(begin_with)), set(entries(begin_with))
    for step, first, count in steps:
        origin, before, order = order, sorted(present), order.fork()
        if step == "cut":
            removed = sorted(present)[first : first + count]
            assert order.cut(first, first + count) == removed
            present.difference_update(removed)
        for entry in entries(first + count)[first:]:
            if step == "add" and entry not in present:
                order.add(entry)
                present.add(entry)
            elif step == "remove" and entry in present:
                order.remove(entry)
                present.remove(entry)
        model = sorted(present)
        assert list(origin) == before
        assert list(order) == model
        assert len(order) == len(model)
        assert order.between(first, first + count) == model[first : first + count]
        for position in (0, len(model) // 2, len(model) - 1):
            if model:
                assert order.at(position) == model[position]
                assert order.position(model[position]) == position
        assert sum(len(piece) for piece in order.allocations()) == len(model)


def test_entries_that_are_not_there_have_positions_too() -> None:
    order = EntryOrder(entries(3000))
    assert order.position((-1.0, b"")) == 0
    assert order.position((99.0, b"")) == 3000
    assert order.position((1.0, b"")) == sum(score < 1 for score, _ in entries(3000))


@pytest.mark.slow
def test_positions_stay_right_and_chunks_are_merged_while_an_order_thins_out() -> None:
    model, order = sorted(entries(30_000)), EntryOrder()
    for begin in range(0, len(model), 10):
        order.append_sorted(model[begin : begin + 10])
    assert max(map(len, order.allocations())) <= 2048
    for start in range(590):
        assert order.cut(start, start + 48) == model[start : start + 48]
        del model[start : start + 48]
        order.remove(model.pop(start))
        position = start * 7919 % len(model)
        assert order.position(model[position]) == position
        assert order.at(position) == model[position]
    assert order.between(0, len(order)) == model
    assert len(order.allocations()) < 10
