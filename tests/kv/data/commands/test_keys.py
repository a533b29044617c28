from rafter_kv.data.commands.scan_options import SCAN_COUNT_MAX
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import (
    INVALID_CURSOR,
    LongResult,
    Result,
)
from rafter_kv.slots import POSITION_BITS
from tests.kv.data.state.kit import run


def scan_all(keyspace: KeySpace, options: bytes) -> tuple[list[Result], int]:
    found: list[Result] = []
    position, steps = b"0", 0
    while steps == 0 or position != b"0":
        result = run(keyspace, b"SCAN %b%b" % (position, options))
        result = result.whole() if isinstance(result, LongResult) else result
        assert isinstance(result, list)
        next_position, page = result
        assert isinstance(next_position, bytes)
        assert isinstance(page, list)
        found += page
        position, steps = next_position, steps + 1
    return found, steps


def filled(count: int) -> KeySpace:
    keyspace = Databases().first
    for number in range(count):
        keyspace.put(b"key:%d" % number, b"v")
    return keyspace


def test_scan_returns_about_count_keys_at_a_time() -> None:
    keyspace = filled(1000)
    assert scan_all(keyspace, b"")[1] in range(90, 102)
    assert scan_all(keyspace, b" COUNT 100")[1] in range(9, 12)
    assert scan_all(keyspace, b" COUNT %d" % (SCAN_COUNT_MAX * 10))[1] == 1


def test_scan_filters_after_it_counts() -> None:
    found, steps = scan_all(filled(1000), b" MATCH key:99*")
    assert sorted(map(repr, found)) == sorted(
        repr(b"key:%d" % number) for number in (99, *range(990, 1000))
    )
    assert steps in range(90, 102)
    assert scan_all(filled(20), b" TYPE hash")[0] == []


def test_scan_refuses_positions_that_do_not_exist() -> None:
    assert run(Databases().first, b"SCAN %d" % (1 << POSITION_BITS)) == INVALID_CURSOR
    assert run(Databases().first, b"SCAN -1") == INVALID_CURSOR


def test_keys_hides_expired_keys_and_dbsize_counts_them() -> None:
    keyspace = filled(3)
    keyspace.set_deadline(b"key:1", 50)
    found = run(keyspace, b"KEYS *", 50)
    assert isinstance(found, list)
    assert sorted(map(repr, found)) == ["b'key:0'", "b'key:2'"]
    assert run(keyspace, b"DBSIZE", 50) == 3


def test_a_key_named_twice_is_counted_twice_and_deleted_once() -> None:
    keyspace = filled(1)
    assert run(keyspace, b"EXISTS key:0 key:0 none") == 2
    assert run(keyspace, b"UNLINK key:0 key:0 none") == 1


def test_a_random_key_is_an_existing_key() -> None:
    keyspace = Databases().first
    assert OPERATIONS[b"RANDOMKEY"](keyspace, [b"RANDOMKEY"], 5) == []
    for number in range(5):
        keyspace.put(b"%d" % number, b"v")
    keyspace.set_deadline(b"0", 5)
    found = [OPERATIONS[b"RANDOMKEY"](keyspace, [b"RANDOMKEY"], 5) for _ in range(100)]
    assert {tuple(each) for each in found if isinstance(each, list)} == {
        (5, b"%d" % number) for number in range(1, 5)
    }


def test_flush_also_removes_the_deadlines() -> None:
    keyspace = filled(3)
    keyspace.set_deadline(b"key:1", 50)
    assert run(keyspace, b"FLUSHALL async") == "+OK"
    assert (keyspace.key_count, keyspace.expires_count) == (0, 0)
    keyspace.put(b"key:1", b"v")
    assert keyspace.remove_due(1000, 10) == 0
