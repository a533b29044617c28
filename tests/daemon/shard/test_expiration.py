"""Deadlines of sleeping groups."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from rafterd.shard.expiration import GroupDeadlines

steps = st.lists(
    st.tuples(st.sampled_from(("set", "discard", "take")), st.integers(1, 5), st.integers(0, 50))
)


@given(steps)
def test_each_deadline_is_taken_once_when_it_has_passed_and_not_before(
    steps: list[tuple[str, int, int]],
) -> None:
    deadlines, expected = GroupDeadlines(), dict[int, int]()
    for step, group, moment in steps:
        if step == "set":
            deadlines.set(group, moment)
            expected[group] = moment
        elif step == "discard":
            deadlines.discard(group)
            expected.pop(group, None)
        else:
            due = {group for group, deadline in expected.items() if deadline <= moment}
            taken = deadlines.take_due(moment)
            assert (set(taken), len(taken)) == (due, len(due))
            expected = {key: value for key, value in expected.items() if key not in due}
