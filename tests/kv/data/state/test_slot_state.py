from rafter_kv.data.state.slot_state import MovingSlots, SlotState
from rafter_kv.data.types.data_type import STRING_KIND
from rafter_kv.slot_table import initial_table


def test_a_group_that_saw_no_migration_stores_nothing_about_its_slots() -> None:
    assert SlotState().records() == []


def test_half_a_value_survives_a_snapshot() -> None:
    state, restored = SlotState(), SlotState()
    state.number, state.table = 4, initial_table(2).with_moved(3, [0], 2)
    state.moving = MovingSlots(state.table.mask_of(1), True, 1024)
    state.add_part(STRING_KIND, b"ha")
    for record in state.records():
        restored.restore(record)
    assert (restored.records(), restored.epoch) == (state.records(), 3)
    restored.add_part(STRING_KIND, b"lf")
    assert restored.take_value()[0] == b"half"
