from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from xxhash import xxh3_64_intdigest

from rafter_kv.data.state.table.hashing import BUCKET_COUNT, BUCKET_MASK
from rafter_kv.data.values.collection import Value
from tests.kv.data.state.kit import contents, filled

CHANGES = st.lists(
    st.tuples(
        st.sampled_from(["put", "replace", "remove", "deadline", "persist", "due", "clear"]),
        st.integers(0, 40),
    ),
    max_size=20,
)


@pytest.mark.slow
@settings(max_examples=100)
@given(CHANGES, st.integers(0, BUCKET_COUNT))
def test_frozen_keys_stay_as_they_were(changes: list[tuple[str, int]], read_before: int) -> None:
    keyspace = filled(30)
    for number in range(10):
        keyspace.set_deadline(b"key:%d" % number, number)
    before = contents(keyspace)
    frozen = keyspace.freeze()
    seen: dict[bytes, tuple[Value, int | None]] = {}

    def read(numbers: range) -> None:
        for bucket_number in numbers:
            values, deadlines = frozen.bucket(bucket_number)
            seen.update({key: (value, deadlines.get(key)) for key, value in values.items()})

    read(range(read_before))
    for change, number in changes:
        key = b"key:%d" % number
        if change in ("put", "replace"):
            getattr(keyspace, change)(key, b"changed")
        elif change == "remove":
            keyspace.remove(key)
        elif change == "deadline" and keyspace.get(key, 0) is not None:
            keyspace.set_deadline(key, 1000)
        elif change == "persist":
            keyspace.clear_deadline(key)
        elif change == "due":
            keyspace.remove_due(number, 3)
        elif change == "clear":
            keyspace.clear()
    read(range(read_before, BUCKET_COUNT))
    assert seen == before
    assert (frozen.key_count, frozen.expires_count) == (30, 10)


class ChangedMeanwhile(dict[bytes, Any]):
    """A bucket that another thread changes right after a copy of it was made."""

    change: Callable[[], object]

    def copy(self) -> dict[bytes, Any]:
        copied = dict(self)
        self.change()
        return copied


@pytest.mark.slow
@pytest.mark.parametrize("of_deadlines", [False, True], ids=["values", "deadlines"])
@pytest.mark.parametrize("change", ["put", "add", "remove", "persist", "clear", "twice"])
@pytest.mark.parametrize("size", [1, 5000], ids=["record", "object"])
def test_a_change_while_a_bucket_is_read_makes_no_difference(
    change: str, of_deadlines: bool, size: int
) -> None:
    keyspace = filled(3000)
    keyspace.put(b"key:0", bytes(size))
    keyspace.set_deadline(b"key:0", 50)
    before = contents(keyspace)
    number = xxh3_64_intdigest(b"key:0") & BUCKET_MASK
    added = b"added:321"
    assert xxh3_64_intdigest(added) & BUCKET_MASK == number

    def act() -> None:
        if change == "put":
            keyspace.put(b"key:0", b"changed")
        elif change == "add":
            keyspace.put(added, b"added")
        elif change == "remove":
            keyspace.remove(b"key:0")
        elif change == "persist":
            keyspace.clear_deadline(b"key:0")
        else:
            keyspace.clear()
            keyspace.put(b"key:0", b"after that")
            if change == "twice":
                keyspace.clear()

    frozen = keyspace.freeze()
    table = keyspace.table
    where: list[Any] = table.object_deadlines.by_bucket if of_deadlines else table.objects
    where[number] = bucket = ChangedMeanwhile(where[number])
    bucket.change = act
    values, deadlines = frozen.bucket(number)
    read = {key: (value, deadlines.get(key)) for key, value in values.items()}
    of_bucket = [key for key in before if xxh3_64_intdigest(key) & BUCKET_MASK == number]
    assert read == {key: before[key] for key in of_bucket}


def test_each_bucket_of_frozen_keys_is_read_once() -> None:
    frozen = filled(3).freeze()
    frozen.bucket(7)
    with pytest.raises(RuntimeError, match="were read"):
        frozen.bucket(7)
    frozen.bucket(8)


def test_frozen_keys_release_what_was_read_or_abandoned() -> None:
    keyspace = filled(3000)
    frozen = keyspace.freeze()
    frozen.bucket(640)
    keyspace.put(b"key:0", b"of bucket 640")
    assert not any(frozen._originals)
    keyspace.put(b"key:1", b"of another")
    assert sum(map(len, filter(None, frozen._originals))) == 1
    keyspace.clear()
    keyspace.put(b"key:2", b"behind the removal of all")
    assert sum(map(len, filter(None, frozen._originals))) == 1
    frozen.close()
    assert not any(frozen._originals)
    assert frozen._table is None


def test_superseded_frozen_keys_cannot_be_read() -> None:
    keyspace = filled(3)
    first = keyspace.freeze()
    second = keyspace.freeze()
    first.close()
    assert second in keyspace.views
    with pytest.raises(RuntimeError, match="given up"):
        first.bucket(0)
    second.close()
    assert not keyspace.is_frozen
