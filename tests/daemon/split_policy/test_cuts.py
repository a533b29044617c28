"""Which slots leave a group."""

from rafterd.split_policy.cuts import Cut, best_cut, slot_loads
from rafterd.split_policy.reports import Use

SLOTS = range(128)
EVEN = [Use(1, False, (slot,)) for slot in SLOTS]


def cut(uses: list[Use], part: float = 0.5) -> Cut:
    found = best_cut(SLOTS, slot_loads(SLOTS, uses), part, uses)
    assert found is not None
    return found


def test_a_sparse_sample_is_treated_as_an_even_load() -> None:
    assert cut(EVEN[:20]) == cut(EVEN) == Cut(tuple(SLOTS[:63:-1]), 0.5, 0)


def test_slots_that_recur_together_stay() -> None:
    found = cut(EVEN + [Use(1, True, (2, 125))] * 5)
    assert {2, 125}.isdisjoint(found.slots)
    assert found.cross_share == 0


def test_the_end_that_separates_fewer_commands_moves() -> None:
    uses = [*EVEN, Use(1, True, (60, 120))]
    assert cut(uses, 0.25).slots == tuple(range(32))
    assert cut(uses).cross_share > 0
