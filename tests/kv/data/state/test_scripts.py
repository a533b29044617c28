from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state import scripts
from rafter_kv.data.state.kinds.basic import SCRIPTS
from rafter_kv.data.state.scripts import ScriptStore, script_name


def test_the_name_of_a_script_is_its_sha_1() -> None:
    assert script_name(b"return 1") == b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db"


def test_the_least_recently_used_scripts_are_evicted() -> None:
    store = ScriptStore()
    size = scripts.SCRIPT_BYTES_MAX // 4
    sources = [bytes((letter,)) * size for letter in b"abcd"]
    for source in sources:
        store.use(script_name(source), source)
    store.use(script_name(sources[0]), sources[0])
    store.use(b"name", b"one more")
    assert store.find(script_name(sources[1])) is None
    assert [*store.sources()] == [*sources[2:], sources[0], b"one more"]
    assert store.size_bytes == 3 * size + 8


def test_the_number_of_scripts_is_limited() -> None:
    store = ScriptStore()
    for number in range(scripts.SCRIPTS_MAX + 3):
        store.use(b"%d" % number, b"return %d" % number)
    assert len(store) == scripts.SCRIPTS_MAX
    assert store.find(b"2") is None
    assert store.find(b"3") == b"return 3"


def test_script_flush_keeps_libraries() -> None:
    store = ScriptStore()
    store.use(b"name", b"return 1")
    store.set_libraries({b"lib": b"#!lua name=lib"})
    store.clear()
    assert (len(store), store.size_bytes, store.libraries) == (0, 0, {b"lib": b"#!lua name=lib"})


def test_evaluated_scripts_are_evicted_before_loaded_ones() -> None:
    store = ScriptStore()
    for is_loaded in (False, True, False):
        store.use(b"loaded", b"1", is_loaded)
    for number in range(scripts.SCRIPTS_MAX):
        store.use(b"%d" % number, b"2")
    assert (store.find(b"loaded"), store.find(b"0")) == (b"1", None)
    assert store.size_bytes == len(store) == scripts.SCRIPTS_MAX


def test_loaded_scripts_leave_room_for_recently_evaluated_ones() -> None:
    store = ScriptStore()
    for number in range(scripts.SCRIPTS_MAX + 900):
        store.use(b"%d" % number, b"%d" % number, number < scripts.SCRIPTS_MAX)
    assert sum(not store.is_loaded(each) for each in store.sources()) == scripts.EVALUATED_ASSURED
    store.use(b"large", bytes(scripts.SCRIPT_BYTES_MAX))
    assert (len(store), store.size_bytes) == (1, scripts.SCRIPT_BYTES_MAX)


def test_snapshots_and_migrations_keep_the_mark_and_backups_their_old_format() -> None:
    source, recovered, target, backup = (KeyValueMachine() for _ in range(4))
    SCRIPTS.load(source.databases, [b"a", b"b"])  # as up to level 6
    source.databases.scripts.use(script_name(b"a"), b"a", True)
    recovered.recover_from_snapshot(source.save_snapshot(source.prepare_snapshot()))
    backup.recover_from_snapshot(source.save_snapshot(source.prepare_image()))
    for item in SCRIPTS.send(source.databases):
        SCRIPTS.receive(target.databases, item)
    for machine in (recovered, target):
        assert machine.databases.scripts.marked_sources() == [b"b", [b"a"]]
    assert backup.databases.scripts.marked_sources() == [b"b", b"a"]
