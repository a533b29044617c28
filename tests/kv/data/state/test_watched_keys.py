import pytest

from rafter_kv.data.commands.hashes import hset
from rafter_kv.data.commands.rename import copy
from rafter_kv.data.state import watched_keys
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.watched_keys import WatchedKeys


def watch(keys: WatchedKeys, databases: Databases, number: int, *names: bytes) -> list[bytes]:
    """Return database, key and token of each."""
    tokens = keys.watch(databases.open(number), names)
    return [
        word
        for name, token in zip(names, tokens, strict=True)
        for word in (b"%d" % number, name, token)
    ]


def test_a_key_is_unchanged_until_somebody_changes_it() -> None:
    databases, keys = Databases(), WatchedKeys(1)
    databases.first.put(b"a", b"1")
    watched = watch(keys, databases, 0, b"a", b"absent")
    assert keys.are_unchanged(databases, watched, 0)
    assert watch(keys, databases, 0, b"a", b"absent") == watched
    databases.first.put(b"b", b"1")
    databases.open(3).put(b"a", b"1")
    assert keys.are_unchanged(databases, watched, 0)
    databases.first.put(b"absent", b"1")
    assert not keys.are_unchanged(databases, watched, 0)
    assert keys.are_unchanged(databases, watched[:3], 0)
    databases.first.remove(b"a")
    assert not keys.are_unchanged(databases, watched[:3], 0)
    assert watch(keys, databases, 0, b"a") != watched[:3]


def test_a_collection_that_is_copied_is_unchanged_and_keeps_its_deadline() -> None:
    databases, keys = Databases(), WatchedKeys(1)
    hset(databases.first, [b"HSET", b"a", b"field", b"1"], 0)
    databases.first.set_deadline(b"a", 100)
    watched = watch(keys, databases, 0, b"a", b"b")
    assert copy(databases.first, [b"COPY", b"a", b"b"], 0) == 1
    assert keys.are_unchanged(databases, watched[:3], 0)
    assert not keys.are_unchanged(databases, watched[3:], 0)
    assert databases.first.deadline_ms(b"a") == databases.first.deadline_ms(b"b") == 100


def test_the_deadline_of_a_key_is_a_change_also_before_it_is_removed() -> None:
    databases, keys = Databases(), WatchedKeys(1)
    databases.first.put(b"a", b"1")
    databases.first.set_deadline(b"a", 100)
    watched = watch(keys, databases, 0, b"a")
    assert keys.are_unchanged(databases, watched, 99)
    assert not keys.are_unchanged(databases, watched, 100)


def test_flushed_and_exchanged_databases_have_changed() -> None:
    databases, keys = Databases(), WatchedKeys(1)
    databases.open(1).put(b"a", b"1")
    watched = watch(keys, databases, 2, b"a", b"absent")
    databases.swap(2, 2)
    assert keys.are_unchanged(databases, watched, 0)
    databases.swap(1, 2)
    assert not keys.are_unchanged(databases, watched[:3], 0)
    assert keys.are_unchanged(databases, watched[3:], 0)
    databases.open(2).put(b"absent", b"1")
    assert not keys.are_unchanged(databases, watched[3:], 0)
    databases.open(2).remove(b"absent")
    watched = watch(keys, databases, 2, b"a", b"absent")
    databases.clear()
    assert not keys.are_unchanged(databases, watched[:3], 0)
    assert keys.are_unchanged(databases, watched[3:], 0)
    assert not keys.are_unchanged(databases, [b"9", b"a", watched[2]], 0)


def test_tokens_of_another_replica_count_as_changed() -> None:
    databases, keys = Databases(), WatchedKeys(1)
    watched = watch(keys, databases, 0, b"a")
    of_other, other = Databases(), WatchedKeys(2)
    assert watch(other, of_other, 0, b"a") != watched
    assert not other.are_unchanged(of_other, watched, 0)


@pytest.mark.slow
def test_beyond_the_bound_the_first_key_counts_as_changed() -> None:
    databases, keys = Databases(), WatchedKeys(1)
    names = [b"%d" % number for number in range(watched_keys.WATCHED_MAX + 1)]
    watched = watch(keys, databases, 0, *names)
    assert not keys.are_unchanged(databases, watched[:3], 0)
    assert keys.are_unchanged(databases, watched[3:], 0)
