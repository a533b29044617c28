"""A key space notes each change of a key while it is asked to."""

from rafter_kv.data.state.key_changes import (
    CHANGED,
    EXPIRED,
    REMOVED,
    KeyChange,
)
from rafter_kv.data.state.keyspace import KeySpace


def test_writes_are_recorded_in_order_and_reads_are_not() -> None:
    keyspace = KeySpace()
    keyspace.put(b"before", b"x")
    changes: list[KeyChange] = []
    keyspace.changes = changes
    keyspace.put(b"a", b"1")
    keyspace.replace(b"a", b"2")
    keyspace.set_deadline(b"a", 10)
    keyspace.get(b"a", 5)
    assert keyspace.clear_deadline(b"a")
    assert not keyspace.clear_deadline(b"a")
    assert keyspace.remove(b"a")
    assert not keyspace.remove(b"a")
    kinds = [CHANGED, CHANGED, CHANGED, CHANGED, REMOVED]
    assert changes == [(kind, b"a") for kind in kinds]


def test_any_access_expires_a_key_past_its_deadline() -> None:
    keyspace = KeySpace()
    for key in (b"a", b"b"):
        keyspace.put(key, b"1")
        keyspace.set_deadline(key, 10)
    changes: list[KeyChange] = []
    keyspace.changes = changes
    assert keyspace.take(b"b", 10) is None
    assert keyspace.remove_due(10, 5) == 1
    assert changes == [(EXPIRED, b"b"), (EXPIRED, b"a")]
