from rafter_kv.data.commands.evict import EVICT
from rafter_kv.data.machine.steps import keys_of
from rafter_kv.server.commands.table import COMMANDS
from tests.kv.data.slot_transfer.kit import Group, Move


def test_a_key_that_lost_its_deadline_since_the_choice_survives_a_volatile_policy() -> None:
    group = Group()
    group.run("SET a 1 EX 9", "SET b 1 EX 9", "PERSIST b")
    assert group.run("RAFTER.EVICT VOLATILE a b none") == 1
    assert group.run("KEYS *") == [b"b"]
    assert group.run("RAFTER.EVICT ANY b") == 1


def test_only_the_source_of_a_migration_evicts_moving_keys() -> None:
    move = Move()
    move.source.run("MSET a 1 b 2")
    move.begin()
    move.round()
    assert move.source.run("RAFTER.EVICT ANY a") == 1
    assert move.target.run("RAFTER.EVICT ANY b") == 0
    move.finish()


def test_it_waits_for_the_locks_of_its_keys_and_no_client_can_send_it() -> None:
    assert [*(keys_of([[EVICT, b"ANY", b"a", b"b"]]) or ())] == [b"a", b"b"]
    assert EVICT not in COMMANDS
