import pytest

from rafter_kv.data.commands.scan_walks import WALKS_MAX, ScanWalks
from rafter_kv.slot_table import initial_table
from rafter_kv.slots import GROUPS_MAX, SLOT_COUNT


@pytest.mark.parametrize("groups", [1, 8, SLOT_COUNT])
def test_walks_have_numbers_that_fit_a_cursor_and_are_forgotten_in_turn(groups: int) -> None:
    walks = ScanWalks(groups)
    table = initial_table(1).with_moved(1, [0], 2)
    begun = []
    for slot in range(200):
        begun += walks.begin_for_shard(table, [], ((slot, slot),))
        assert 2 * groups <= begun[-1][0] < GROUPS_MAX
        assert begun[-1][1] == ((slot, slot),)
        assert all(walks.resume_for_shard(each[0]) == [each] for each in begun[-WALKS_MAX:])
    forgotten, _ = begun[-WALKS_MAX - 1]
    assert [slots for _, slots in walks.resume_for_shard(forgotten)] == [((0, SLOT_COUNT - 1),)]


def test_at_epoch_0_a_cursor_has_the_ordinal_of_an_initial_group() -> None:
    assert ScanWalks(2).begin(initial_table(2)) == [(0, ((0, 8191),)), (1, ((8192, 16383),))]
