import pytest

from rafter_core.slices import finish
from rafter_kv.data.commands.sorted_set_keys import (
    gather,
    range_reply,
    read_sorted_set,
    store,
    take_sorted_set,
)
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.results import PAIRS, WRONG_TYPE, CommandError


def test_a_stored_result_replaces_the_value_and_its_deadline() -> None:
    keyspace = KeySpace()
    keyspace.put(b"key", b"text")
    keyspace.set_deadline(b"key", 50)
    assert (
        finish(store(keyspace, b"key", gather([[(2.0, b"b"), (1.0, b"a")]]), 1, b"zunionstore"))
        == 2
    )
    members = read_sorted_set(keyspace, b"key", 100)
    assert members is not None
    assert list(members.order()) == [(1.0, b"a"), (2.0, b"b")]


def test_an_empty_result_deletes_the_destination() -> None:
    keyspace = KeySpace()
    keyspace.put(b"key", b"text")
    assert finish(store(keyspace, b"key", gather([[]]), 1, b"zunionstore")) == 0
    assert keyspace.key_count == 0
    assert take_sorted_set(keyspace, b"key", 1) is None


def test_a_value_of_another_type_is_refused() -> None:
    keyspace = KeySpace()
    keyspace.put(b"key", b"text")
    for find in (read_sorted_set, take_sorted_set):
        with pytest.raises(CommandError, match=WRONG_TYPE):
            find(keyspace, b"key", 1)


def test_replies_have_members_with_and_without_scores() -> None:
    members = SortedSet()
    members.put(b"a", 1.0)
    members.put(b"b", 2.5)
    assert range_reply(members, 0, 2, True, False) == [b"b", b"a"]
    assert range_reply(members, 0, 2, False, True) == [PAIRS, b"a", 1.0, b"b", 2.5]
