from rafter_kv.dispatch.other_database import OtherDatabase
from rafter_kv.transactions.recorded_groups import RecordedGroups
from tests.daemon.fakes import FakeConnection
from tests.kv.fake_front_end import FakeFrontEnd


def test_commands_are_kept_by_group_in_their_order_with_their_databases() -> None:
    front_end = FakeFrontEnd(4)
    recorded, slot = RecordedGroups(front_end), FakeConnection().slot(4)
    recorded.submit(2, [b"GET", b"a"], False, slot, 3)
    OtherDatabase(recorded, 5).submit(2, [b"SET", b"a", b"1"], True, slot, 0)
    recorded.submit_together(1, [[b"DEL", b"b"], [b"DEL", b"c"]], True, slot, 1)
    assert {group: (part.commands, part.writes) for group, part in recorded.parts.items()} == {
        2: ([[b"GET", b"a"], [b"@5", b"SET", b"a", b"1"]], [False, True]),
        1: ([[b"DEL", b"b"], [b"DEL", b"c"]], [True, True]),
    }
    assert front_end.submitted == []
    recorded.parts[2].deliver([b"of get", "+OK"])
    recorded.parts[1].deliver([1, 2])
    assert slot.replies == ["+OK", 1, 2, b"of get"]
