from rafter_kv.data.slot_transfer.chunks import import_chunk
from rafter_kv.data.state.scripts import script_name
from tests.kv.data.slot_transfer.kit import Move


def test_a_chunk_is_imported_incrementally() -> None:
    move = Move()
    databases = move.target.machine.databases
    move.source.run(*[f"SET {number} v" for number in range(1000)])
    move.begin()
    counts = [databases.first.key_count for _ in import_chunk(databases, move.export.next_chunk())]
    assert 0 < counts[0] < databases.first.key_count == 1000


def test_a_long_string_keeps_its_database_and_deadline() -> None:
    move = Move()
    move.source.run([b"@3", b"SET", b"k", bytes(range(256)) * 4000, b"PX", b"77"])
    move.begin()
    move.finish()
    assert move.target.run("@3 PTTL k") == 77


def test_scripts_and_functions_leave_with_the_last_slots() -> None:
    move = Move()
    store = move.source.machine.databases.scripts
    store.use(script_name(b"return 1"), b"return 1")
    store.set_libraries({b"name": b"source"})
    move.begin()
    move.hand_over()
    moved = move.target.follower.databases.scripts
    assert ([*moved.sources()], moved.libraries) == ([b"return 1"], {b"name": b"source"})
    assert ([*store.sources()], store.libraries) == ([], {})
