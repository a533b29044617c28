import pytest

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.stream_reader import PendingColumns
from rafter_kv.data.rdb.values import PendingEntry, StreamId

IDS = [(1, 5), (2, 0), (2, 7), (2**64 - 1, 2**64 - 1)]


def unassigned() -> PendingColumns:
    pending = PendingColumns()
    for at, entry_id in enumerate(IDS):
        pending.append(entry_id, -at, at)
    return pending


def test_entries_come_in_their_order_whichever_was_assigned_first() -> None:
    pending = unassigned()
    for at in (2, 0, 3, 1):
        assert not pending.is_assigned
        pending.assign(IDS[at], b"%d" % at)
    assert pending.is_assigned
    assert [*pending] == [PendingEntry(IDS[at], b"%d" % at, -at, at) for at in range(4)]


@pytest.mark.parametrize("entry_id", [(0, 5), (1, 0), (1, 7), (2, 5), (3, 7), (2, 0)])
def test_a_missing_or_already_assigned_entry_is_not_assigned(entry_id: StreamId) -> None:
    pending = unassigned()
    pending.assign((2, 0), b"first")
    with pytest.raises(RdbError, match="did not give it"):
        pending.assign(entry_id, b"second")


@pytest.mark.parametrize("entry_id", [(3, 0), IDS[-1]])
def test_an_entry_out_of_order_is_refused(entry_id: StreamId) -> None:
    with pytest.raises(RdbError, match="not in order"):
        unassigned().append(entry_id, 0, 0)
