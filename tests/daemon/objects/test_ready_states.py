"""The classes behind the ready types, at times that the tests set."""

import gc
import math

import pytest

from rafterd.objects import (
    DictState,
    HistoryLost,
    InvalidArgument,
    LocksState,
    QueueFull,
    QueueState,
    deadlines,
    dict_state,
)
from rafterd.objects.classes import version_of
from rafterd.objects.fields import Field
from tests.daemon.objects.kit import Replica


def test_keys_expire_by_the_log_and_every_expiration_is_a_change():
    call, count = Replica(DictState), 2 * deadlines.DUE_MAX + 9
    for key in range(count):
        call(DictState.set, f"k{key:04}", b"v", 5)
    call(DictState.set, "k0000", b"kept")
    call.restart()
    call.now += 4.999
    assert call(DictState.swap, "k0001", None, b"new") == b"v"
    call.now += 0.002
    last = f"k{count - 1:04}"
    assert call(DictState.delete, "other") is False
    assert (call(DictState.get, last), call(DictState.size)) == (None, 1)
    assert call(DictState.page, "", "")[1] == {"k0000": b"kept"}
    assert call(DictState.swap, last, None, b"again") is None
    while plan := call.machine.plan_command({}):
        call.machine.set_log_time(plan[0])
        call.machine.apply([plan[1]])
    events = [*call(DictState.changes, "k", count + 1)[1].values()]
    assert sum(is_expired for _, _, is_expired in events) == count - 1
    assert [each[1] for each in events if each[0] == last] == [None, b"again"]
    assert [*call.machine.state.keys] == ["k0000", last]


def test_a_watch_behind_the_history_is_told(monkeypatch):
    monkeypatch.setattr(dict_state, "HISTORY_MAX", 3)
    call = Replica(DictState)
    for key in "abcde":
        call(DictState.set, key, b"")
    assert [*call(DictState.changes, "", 2)[1]] == [3, 4, 5]
    with pytest.raises(HistoryLost):
        call(DictState.changes, "", 1)


@pytest.mark.parametrize("ttl", [0, -1, math.nan, math.inf])
def test_a_ttl_is_positive_and_finite(ttl):
    with pytest.raises(InvalidArgument, match="ttl"):
        DictState.set.encode("key", b"", ttl)


def test_a_lease_ends_on_time_and_its_token_is_worthless_afterwards():
    call = Replica(LocksState)
    first = call(LocksState.acquire, "lock", b"a", 5)
    assert call(LocksState.acquire, "lock", b"a", 5) == first
    call.now += 4
    assert call(LocksState.renew, "lock", first, 5)
    call.restart()
    call.now += 4.999
    assert call(LocksState.acquire, "lock", b"b", 5) is None
    call.now += 0.002
    assert not call(LocksState.renew, "lock", first, 5)
    second = call(LocksState.acquire, "lock", b"b", 5)
    assert not call(LocksState.release, "lock", first)
    assert call(LocksState.release, "lock", second)
    assert first < second < call(LocksState.acquire, "lock", b"a", 5)


def test_a_message_returns_to_its_place_until_it_is_acknowledged():
    call = Replica(QueueState)
    assert [call(QueueState.put, value, 3) for value in (b"a", b"b", b"c")] == [1, 2, 3]
    with pytest.raises(QueueFull):
        call(QueueState.put, b"d", 3)
    assert [call(QueueState.take, 5) for _ in "ab"] == [(1, 1, b"a"), (2, 1, b"b")]
    assert call(QueueState.extend, 2, 1, 60)
    call.restart()
    call.now += 5
    assert call(QueueState.take, 5) == (1, 2, b"a")
    assert [call(QueueState.ack, 1, attempt) for attempt in (1, 2, 2)] == [False, True, False]
    assert call(QueueState.size) == (1, 1)
    assert call(QueueState.nack, 2, 1)
    assert [call(QueueState.take, 5) for _ in "abc"] == [(2, 2, b"b"), (3, 1, b"c"), None]


def test_a_dict_stores_its_entries_as_tuples_and_hides_them_from_the_garbage_collector():
    call = Replica(DictState)
    call(DictState.set, "a", b"v")
    call.restart()
    call(DictState.set, "b", b"w")
    entries, field = call.machine.state.entries, version_of(DictState).fields["entries"]
    plain = Field(dict[str, tuple[bytes, float]], "entries")
    stored = plain.parts({"a": (b"v", math.inf), "b": (b"w", math.inf)}, None)
    assert (field.shape.text, [*field.parts(entries, None)]) == (plain.shape.text, [*stored])
    assert not any(map(gc.is_tracked, entries.values()))
