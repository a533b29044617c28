"""Where replicas are while a plan is made, and what a move may do."""

from __future__ import annotations

from rafter_kv.replica_placement.spread import Move, Spread


def test_counts_follow_each_move() -> None:
    spread = Spread({1: "", 2: "", 3: ""})
    spread.put(7, [1, 2])
    spread.put(8, [1, 3])
    assert spread.move(7, [3, 2]) == Move(7, [1, 2], [3, 2])
    assert (spread.counts, spread.leading) == ({1: 1, 2: 1, 3: 2}, {1: 1, 2: 0, 3: 1})


def test_a_move_never_puts_two_replicas_on_one_node_or_in_one_zone() -> None:
    spread = Spread({1: "a", 2: "b", 3: "b", 4: "a", 5: ""})
    spread.put(7, [1, 2])
    assert spread.replaced(7, 1, 2) is None
    assert spread.replaced(7, 1, 3) is None
    assert spread.replaced(7, 3, 4) is None, "it has none to give"
    assert spread.replaced(7, 1, 4) == [4, 2]
    assert spread.replaced(7, 2, 5) == [1, 5]
