"""An index follows every change of its keyspace."""

import gc
import weakref
from collections.abc import Callable

import pytest

from rafter_core.slices import Slices
from rafter_kv.data.search.index_set import STALE_MAX, followers_of
from rafter_kv.data.search.protocol import BUILDING
from rafter_kv.data.search.serving import SCANNED_INLINE_MAX
from rafter_kv.slots import slot_of
from tests.kv.data.search.kit import Store, indexed, words_of
from tests.kv.data.slot_transfer.kit import HALF, Group, Move


def three() -> Store:
    store = indexed("t TAG", *[f"HSET d:{name} t x other y" for name in "abc"], head="PREFIX 1 d:")
    assert store.keys("@t:{x}") == ["d:a", "d:b", "d:c"]
    return store


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands", "found"),
    [
        (["HSET d:a t y"], "bc"),
        (["HDEL d:a t"], "bc"),
        (["UNLINK d:a"], "bc"),
        (["SET d:a text"], "bc"),
        (["RENAME d:a d:e"], "bce"),
        (["RENAME d:a outside"], "bc"),
        (["HSET outside t x", "RENAME outside d:e"], "abce"),
        (["COPY d:a d:e"], "abce"),
        (["MOVE d:a 1"], "bc"),
        (["PEXPIRE d:a 0"], "bc"),
        (["RAFTER.EVICT ANY d:a"], "bc"),
        (["SWAPDB 0 1", "SWAPDB 1 0"], "abc"),
        (["FT.DROPINDEX i", "HSET d:a t y", "FT.CREATE i PREFIX 1 d: SCHEMA t TAG"], "bc"),
        (["FLUSHDB", "HSET d:e t x", "FT.CREATE i PREFIX 1 d: SCHEMA t TAG"], "e"),
    ],
)
def test_a_search_sees_each_kind_of_write(commands: list[str], found: str) -> None:
    store = three()
    store.write(*commands)
    assert store.keys("@t:{x}") == [f"d:{name}" for name in found]


@pytest.mark.parametrize("command", ["FLUSHDB", "FLUSHALL", "SWAPDB 0 1"])
def test_definitions_go_with_their_keys(command: str) -> None:
    store = three()
    store.write(command)
    assert store.keys("*") == "-ERR i: no such index"


def test_expired_keys_and_fields_are_hidden_before_they_are_removed() -> None:
    store = three()
    store.write("PEXPIRE d:a 10", "HPEXPIRE d:b 10 FIELDS 1 t", "HPEXPIRE d:c 10 FIELDS 1 other")
    assert store.keys("@t:{x}") == ["d:a", "d:b", "d:c"]
    store.advance(10)
    for _ in range(2):
        assert store.ask("FT.SEARCH i @t:{x}") == [1, b"d:c", [b"t", b"x"]]
        assert store.keys("-@t:{x}") == ["d:b"]
        assert store.info()[b"num_docs"] == 2
        store.write("SET removes what-has-expired")


def test_a_document_is_indexed_once_its_unsuitable_field_has_expired() -> None:
    store = indexed("n NUMERIC", "HSET a n text b c", "HPEXPIRE a 10 FIELDS 1 n")
    assert (store.keys("*"), store.info()[b"hash_indexing_failures"]) == ([], 1)
    store.advance(10)
    assert (store.keys("*"), store.info()[b"hash_indexing_failures"]) == (["a"], 0)


def test_an_installed_snapshot_replaces_the_index() -> None:
    store, other = three(), indexed("t TAG", "HSET d:z t x", head="PREFIX 1 d:")
    source = other.groups[0].machine
    store.groups[0].machine.recover_from_snapshot(source.save_snapshot(source.prepare_snapshot()))
    assert store.keys("@t:{x}") == ["d:z"]


@pytest.mark.slow
def test_each_key_is_found_in_one_group_throughout_a_migration() -> None:
    move, keys = Move(HALF), sorted(f"k{number}" for number in range(40))
    source, target = Store(groups=[move.source]), Store(groups=[move.target])
    source.write("FT.CREATE i SCHEMA t TAG", *[f"HSET {key} t x" for key in keys])
    target.write("FT.CREATE i SCHEMA t TAG")
    moved = [key for key in keys if slot_of(key.encode()) in HALF]

    def found() -> list[list[str]]:
        return [store.keys("@t:{x}", "LIMIT 0 99") for store in (source, target)]

    assert found() == [keys, []]
    move.begin()
    move.round()
    assert found() == [keys, []]
    source.write(f"HSET {moved[0]} t y")
    keys.remove(moved.pop(0))
    move.hand_over()
    for step in (move.end, dict):
        assert found() == [[key for key in keys if key not in moved], moved]
        step()


def filled(count: int) -> Store:
    store = Store()
    store.groups[0].run(*[f"HSET k{number} t x" for number in range(count)])
    return store


def run_background(group: Group, turns: int) -> None:
    calls: list[Callable[[], None]] = []
    errors: list[BaseException] = []
    group.machine.slices = group.machine.slices or Slices(calls.append, errors.append)
    group.machine.rest(1 << 20)
    for _ in range(turns):
        if calls:
            calls.pop()()
    assert not errors


@pytest.mark.slow
def test_a_search_is_refused_until_the_background_job_has_built_the_index() -> None:
    count = SCANNED_INLINE_MAX + 500
    store = filled(count)
    store.write("FT.CREATE i SCHEMA t TAG")
    machine = store.groups[0].machine
    before_bytes = machine.used_bytes
    assert store.keys("*") == BUILDING
    assert (store.info()[b"indexing"], store.info()[b"percent_indexed"]) == (1, 0)
    run_background(store.groups[0], 10_000)
    assert machine.index_builder.figures.percent == 1
    machine.rest(1 << 20)
    figures = machine.index_builder.figures
    assert (figures.documents, figures.backlog, figures.percent) == (count, 0, 0)
    assert machine.used_bytes - before_bytes > 100 * count
    assert (store.info()[b"indexing"], store.info()[b"percent_indexed"]) == (0, 1)
    assert store.ask("FT.SEARCH i * LIMIT 0 0") == [count]


@pytest.mark.slow
def test_an_index_that_precedes_a_bulk_load_is_never_being_built() -> None:
    store, count = filled(3), SCANNED_INLINE_MAX + 100
    store.write("FT.CREATE i PREFIX 1 d SCHEMA t TAG")
    store.groups[0].run(*[f"HSET d{number} t x" for number in range(count)])
    assert (store.info()[b"indexing"], store.info()[b"num_docs"]) == (0, count)


def test_steady_writes_do_not_keep_an_index_from_being_built() -> None:
    store = filled(300)
    store.write("FT.CREATE i SCHEMA t TAG")
    keyspace = store.groups[0].machine.databases.first
    (follower,) = followers_of(keyspace)
    work = follower.catching_up(keyspace)
    for _ in range(2000):
        follower.stale[b"k1"] = None
        next(work)
    assert follower.is_built


def test_writes_cannot_outrun_the_indexing() -> None:
    store = indexed("t TAG")
    store.groups[0].run(*[f"HSET k{number} t x" for number in range(STALE_MAX + 100)])
    (follower,) = followers_of(store.groups[0].machine.databases.first)
    assert len(follower.stale) == STALE_MAX


@pytest.mark.slow
def test_an_index_that_never_catches_up_forgets_the_words_of_replaced_documents() -> None:
    store = indexed("t TEXT")
    store.groups[0].run(*[f"HSET k{number} other x" for number in range(STALE_MAX)])
    (follower,) = followers_of(store.groups[0].machine.databases.first)
    sizes = []
    for version in range(100):
        store.write(f"HSET page t kept,{','.join(f'v{version:02}w{at}' for at in range(50))}")
        sizes.append(follower.index.used_bytes)
    assert max(sizes[50:]) < 1.1 * max(sizes[:50])
    assert store.keys("kept v99w0") == ["page"]
    assert store.keys("v98w0") == []


def test_a_search_sees_writes_that_were_applied_while_another_is_suspended() -> None:
    store = three()
    (follower,) = followers_of(store.groups[0].machine.databases.first)
    follower.readers += 1
    store.write("HSET d:a t y", "HSET d:e t x")
    assert store.keys("@t:{x}") == ["d:b", "d:c", "d:e"]
    assert len(follower.index.live) == 3


@pytest.mark.parametrize("command", ["FT.DROPINDEX i", "FLUSHALL"])
def test_a_dropped_index_is_freed_without_the_garbage_collector(command: str) -> None:
    store = three()
    keyspace = store.groups[0].machine.databases.first
    index = weakref.ref(next(iter(followers_of(keyspace))).index.deadlines)  # only it has these
    gc.disable()
    try:
        store.write(words_of(command))
        store.groups[0].machine.rest(1 << 20)
        assert index() is None
    finally:
        gc.enable()
    assert keyspace.indexes is None
    assert not keyspace.observers
