"""Plans stay within the memory and disk space of the nodes."""

import pytest

from rafter_kv.replica_placement import all_moves
from rafter_kv.replica_placement.plan import permit_requests
from rafter_kv.replica_placement.room import Room, Space
from rafter_kv.replica_placement.spread import Load
from tests.kv.replica_placement.kit import zones_of


def room_with(spaces: dict[int, Space], *groups: tuple[int, list[int]]) -> Room:
    room = Room(spaces)
    for group, (size_bytes, nodes) in enumerate(groups, 1):
        room.add(group, size_bytes, nodes)
    return room


@pytest.mark.parametrize(
    ("space", "count"),
    [(Space(0, 100), 4), (Space(0, 60), 2), (Space(0, 100, 50), 1), (Space(), 4), (None, 0)],
)
def test_a_drain_moves_what_the_target_has_memory_and_disk_for(
    space: Space | None, count: int
) -> None:
    room = room_with({} if space is None else {2: space}, *[(20, [1])] * 4)
    assert len([*all_moves({**room.members}, {2: ""}, 1, room=room)]) == count


def test_a_replica_that_leaves_keeps_its_space_until_it_is_gone() -> None:
    room = room_with(dict.fromkeys((1, 2, 3), Space(0, 100)), (50, [1]), (50, [2]))
    room.place(1, [3])
    assert (room.fill(1), room.fits(2, 1), room.fits(2, 3), room.fits(1, 1)) == (
        0,
        False,
        False,
        True,
    )


@pytest.mark.parametrize(("limit_bytes", "fits"), [(100, True), (94, False)])
def test_a_node_of_a_full_cache_can_be_replaced_by_an_equal_one(
    limit_bytes: int, fits: bool
) -> None:
    room = room_with({1: Space(95, 100), 2: Space(0, limit_bytes)}, (95, [1]))
    assert room.fits(1, 2) == fits


def test_a_full_zone_sends_no_replica_to_another() -> None:
    spaces = dict.fromkeys(range(1, 5), Space(0, 100)) | {3: Space(0, 10)}
    room = room_with(spaces, (20, [1, 2, 5]))
    assert not [*all_moves({**room.members}, zones_of("abca"), 3, room=room)]


def test_a_small_node_gives_up_its_equal_share_and_does_not_get_it_back() -> None:
    size = 1 << 30
    spaces = {1: Space(0, 5 * size), 2: Space(0, 50 * size)}
    room = room_with(spaces, *[(size, [1]), (size, [2])] * 4)
    loads = dict.fromkeys(room.members, Load(size))
    moves = all_moves({**room.members}, zones_of("--"), 1, loads=loads, room=room)
    assert [move.nodes for move in moves] == [[2]]


@pytest.mark.parametrize(("evicts", "serving", "count"), [(1, [2], 1), (1, [1, 2], 0), (0, [2], 0)])
def test_a_node_with_lasting_keys_evicts_for_a_drain_but_not_for_a_repair(
    evicts: int, serving: list[int], count: int
) -> None:
    room = room_with(dict.fromkeys((1, 2), Space(95, 100, 0, evicts)), (95, [1]), (95, [2]))
    sum(permit_requests(room, {2: ""}, 1, serving))
    assert len([*all_moves({**room.members}, {2: ""}, 1, room=room)]) == count


@pytest.mark.parametrize(("size", "disk", "count"), [(95, 0, 1), (101, 0, 0), (95, 50, 0)])
def test_a_cache_evicts_for_a_lost_replica_that_it_can_hold(
    size: int, disk: int, count: int
) -> None:
    room = room_with({2: Space(95, 100, disk, 1, 1)}, (size, [1]), (95, [2]))
    assert not room.fits(1, 2)
    assert len([*all_moves({**room.members}, {2: ""}, 1, room=room)]) == count
