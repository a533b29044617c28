import functools
import gc
import weakref

import pytest

from rafter_kv.data.state.databases import DATABASE_PREFIXES, DATABASES, Databases, split_database


def test_a_command_of_database_0_has_no_mark() -> None:
    command = [b"GET", b"@3"]
    assert split_database(command) == (0, command)
    assert split_database([DATABASE_PREFIXES[15], *command]) == (15, command)
    assert split_database([b"@0", b"GET"]) == (0, [b"@0", b"GET"])


def test_a_key_space_is_made_when_it_is_opened_and_not_when_it_is_read() -> None:
    databases = Databases()
    assert databases.find(0) is databases.first
    assert databases.find(5).get(b"a", 0) is None
    assert [number for number, _ in databases.numbered()] == [0]
    assert sum(keyspace.misses for keyspace in databases.counted()) == 1
    databases.open(5).put(b"a", b"5")
    assert databases.find(5).get(b"a", 0) == b"5"
    assert [number for number, _ in databases.numbered()] == [0, 5]


@pytest.mark.parametrize("other", range(1, DATABASES, 7))
def test_a_swap_exchanges_all_that_two_databases_have(other: int) -> None:
    databases = Databases()
    databases.first.put(b"a", b"0")
    databases.open(other).put(b"a", b"other")
    databases.swap(other, 0)
    assert databases.first.get(b"a", 0) == b"other"
    assert databases.find(other).get(b"a", 0) == b"0"
    databases.clear()
    assert not any(keyspace.key_count for keyspace in databases.used())


def test_unreferenced_databases_are_freed() -> None:
    databases = Databases()
    databases.keep_image = functools.partial(print, databases)
    kept = weakref.ref(databases.keep_image)
    del databases
    gc.collect()
    assert kept() is None
