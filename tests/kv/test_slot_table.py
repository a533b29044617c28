import pytest

from rafter_kv.slot_table import initial_table, unpack_table
from rafter_kv.slots import SLOT_COUNT


def test_moved_slots_belong_to_their_target_and_adjacent_ranges_are_joined() -> None:
    table = initial_table(2).with_moved(5, [0, *range(8000, 8192)], 2)
    assert table.pack() == b"5 2:0 1:7999 2:16383"
    assert unpack_table(table.pack()) == table != initial_table(2)
    assert table.mask_of(1) == b"\0" + b"\1" * 7999 + b"\0" * 8384
    assert table.ranges_of(2) == [(2, 0, 0), (2, 8000, 16383)]


def test_a_group_without_slots_is_not_in_the_table() -> None:
    table = initial_table(3).with_moved(1, range(SLOT_COUNT), 2)
    assert table.groups == [2]
    assert table.owner_test(2) is None
    owns = table.owner_test(1)
    assert owns is not None
    assert not any(map(owns, range(SLOT_COUNT)))


@pytest.mark.parametrize(
    "packed", [b"", b"1", b"1 1:5", b"1 0:16383", b"-1 1:16383", b"1 1:9 2:9 1:16383", b"1 1:16384"]
)
def test_a_malformed_table_is_refused(packed: bytes) -> None:
    with pytest.raises(ValueError, match=r"slot|values"):
        unpack_table(packed)
