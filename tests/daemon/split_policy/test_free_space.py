"""Migrations within the free memory and disk space."""

import pytest

from rafter_kv.slot_table import initial_table
from rafterd.split_policy.free_space import FreeSpace, NoSpaceError, fitted_plan
from rafterd.split_policy.moves import Move, even_moves, is_even

MIB = 1 << 20
ONE, SIZES = initial_table(1), {1: 1024 * MIB}


def halved(room: FreeSpace, large: dict[int, int] | None = None) -> list[Move]:
    return fitted_plan(ONE, 2, SIZES, lambda _: (1, 2, 3), {1: FreeSpace(), 2: room}, large or {})


def test_with_enough_room_moves_stay_whole() -> None:
    whole = [move._replace(size_bytes=512 * MIB) for move in even_moves(ONE, 2)]
    assert halved(FreeSpace(1024 * MIB, 1536 * MIB)) == halved(FreeSpace()) == whole


@pytest.mark.parametrize(
    "room", [FreeSpace(memory_bytes=256 * MIB), FreeSpace(disk_bytes=384 * MIB)]
)
def test_little_room_makes_small_steps_that_add_no_ranges(room: FreeSpace) -> None:
    table, plan = ONE, halved(room)
    assert [move.size_bytes for move in plan] == [128 * MIB] * 4
    for move in plan:
        table = table.with_moved(1, move.slots, move.target)
        assert len(table.ranges) == 2
    assert is_even(table, 2)


@pytest.mark.parametrize(
    ("room", "text"),
    [
        (FreeSpace(5 * MIB), "node 2 has 5.00 MiB of memory .* 8.00 MiB; raise node.maxmemory"),
        (FreeSpace(None, -5), "node 2 has 0.00 MiB of disk space .* 12.00 MiB; free space"),
    ],
)
def test_a_refusal_has_figures_and_advice(room: FreeSpace, text: str) -> None:
    with pytest.raises(NoSpaceError, match=text):
        halved(room)


def test_a_large_slot_must_fit_only_if_it_moves() -> None:
    assert len(halved(FreeSpace(256 * MIB), {0: 900 * MIB})) == 1
    with pytest.raises(NoSpaceError, match=r"at least 1,800\.00 MiB"):
        halved(FreeSpace(256 * MIB), {9000: 900 * MIB})


def test_a_plan_that_would_fill_a_node_is_refused_before_its_first_step() -> None:
    with pytest.raises(NoSpaceError, match=r"once .* have moved, node 2"):
        fitted_plan(ONE, 2, SIZES, lambda group: (group,), {2: FreeSpace(400 * MIB)})
