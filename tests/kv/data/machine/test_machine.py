"""The same log gives the same state, with or without snapshots."""

import threading
from collections.abc import Callable, Sequence, Sized
from contextlib import suppress
from functools import partial

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_core.sessions import session as sessions_module
from rafter_core.sessions.batch import Batch, PayloadError, pack_payload
from rafter_core.sessions.served_machine import SnapshotError
from rafter_core.sessions.session import IDLE_MILLISECONDS_MAX, BatchStatus
from rafter_core.slices import STEPS_PER_SLICE, freeing
from rafter_core.state_machine import StateMachine, Update
from rafter_kv.data.machine.machine import (
    DUE_KEYS_PER_UPDATE_MAX,
    BatchOutcome,
    KeyValueMachine,
)
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import OK
from tests.kv.data.machine.kit import Log, apply, image, read, restored, slices_late_after, write
from tests.kv.data.state.kit import buckets_in
from tests.support.garbage import key_spaces, uncollected


def test_it_is_a_state_machine_of_the_core() -> None:
    machine: StateMachine = KeyValueMachine()
    assert machine.open() == 0
    machine.close()


def test_an_empty_entry_changes_nothing() -> None:
    machine = KeyValueMachine()
    before = machine.hash()
    assert machine.update([Update(1, b"", None)]) == [[]]
    assert machine.hash() == before


def test_reads_of_a_batch_see_the_writes_before_them_and_none_after() -> None:
    machine, log = KeyValueMachine(), Log()
    assert write(machine, log, 1, b"GET k", b"SET k 1", b"GET k", b"INCR k", b"GET k") == [
        None,
        "+OK",
        b"1",
        2,
        b"2",
    ]


def test_a_repeated_batch_gets_its_first_results_and_fresh_reads() -> None:
    machine, log = KeyValueMachine(), Log()
    batch = log.batch(b"INCR k", b"GET k", b"INCR k")
    assert apply(machine, log.entry(1, batch)) == [BatchOutcome(BatchStatus.RUN, [1, b"1", 2])]
    write(machine, log, 1, b"SET k 50")
    assert apply(machine, log.entry(1, batch)) == [
        BatchOutcome(BatchStatus.DUPLICATE, [1, b"50", 2])
    ]
    assert apply(machine, log.entry(1, batch, is_leader=False)) == [
        BatchOutcome(BatchStatus.DUPLICATE, [1, 2])
    ]
    assert read(machine, 1, b"GET k") == [b"50"]


@pytest.mark.parametrize(
    ("commands", "positions"),
    [([[b"INCR", b"k"], [b"INCR", b"k"]], None), ([[b"GET", b"k"]], [])],
)
def test_batches_with_the_same_number_never_get_each_others_results(
    commands: list[list[bytes]], positions: list[int] | None
) -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, b"INCR k")
    other = Batch(1, 1, 1, 1, commands, positions)
    assert apply(machine, log.entry(1, other)) == [BatchOutcome(BatchStatus.EXPIRED, [])]
    assert read(machine, 1, b"GET k") == [b"1"]


def test_a_batch_that_may_not_run_changes_nothing() -> None:
    machine, log = KeyValueMachine(), Log()
    log.sequence = 5
    assert apply(machine, log.entry(1, log.batch(b"SET k v"))) == [
        BatchOutcome(BatchStatus.GAP, [])
    ]
    expired = Batch(1, 1, 9, 9, [[b"SET", b"k", b"v"]])
    assert apply(machine, log.entry(1, expired)) == [BatchOutcome(BatchStatus.EXPIRED, [])]
    assert machine.key_count == 0


def test_time_never_goes_back() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 5000, b"SET k v")
    write(machine, log, 3000, b"PEXPIRE k 10")
    assert machine.timestamp_ms == 5000
    assert read(machine, 5009, b"GET k", b"PTTL k") == [b"v", 1]
    assert read(machine, 5010, b"GET k") == [None]
    write(machine, log, 9000)
    assert read(machine, 0, b"GET k", b"EXISTS k") == [None, 0]


def test_a_key_read_past_its_deadline_is_hidden_before_it_is_removed() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, b"SET k v PX 10")
    assert read(machine, 10, b"GET k", b"MGET k", b"TYPE k") == [b"v", [b"v"], "+string"]
    assert read(machine, 11, b"GET k", b"MGET k", b"TYPE k") == [None, [None], "+none"]
    assert (machine.key_count, machine.expires_count, machine.next_deadline_ms) == (1, 1, 11)


def test_keys_are_recounted_only_after_a_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    machine, log = KeyValueMachine(), Log()
    counts = []

    def count() -> tuple[int, int]:
        return machine.key_count, machine.expires_count

    for line in (b"SET a 1 PX 10", b"SET b 2", b"DEL a"):
        write(machine, log, 1, line)
        counts.append(count())
    machine.recover_from_snapshot([image(restored(machine))])
    counts.append(count())
    with monkeypatch.context() as patch:
        patch.setattr(KeySpace, "key_count", None)
        assert count() == (1, 0)
    assert counts == [(1, 1), (2, 1), (1, 0), (1, 0)]


def test_each_entry_removes_a_bounded_number_of_due_keys() -> None:
    machine, log = KeyValueMachine(), Log()
    count = 2 * DUE_KEYS_PER_UPDATE_MAX + 5
    write(machine, log, 1, *(b"SET k%d v PX 10" % number for number in range(count)))
    for left in (count - DUE_KEYS_PER_UPDATE_MAX, 5, 0):
        assert apply(machine, log.entry(100)) == []
        assert machine.key_count == left
    assert machine.next_deadline_ms is None


def test_a_plain_set_clears_the_deadline() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, b"SET k v EX 10", b"SET k w")
    assert read(machine, 1, b"PTTL k") == [-1]
    assert machine.expires_count == 0


def test_idle_sessions_are_forgotten_by_the_time_of_the_log() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, b"SET k v")
    assert machine.session_count == 1
    apply(machine, log.entry(2 + IDLE_MILLISECONDS_MAX))
    assert machine.session_count == 0


def test_an_image_names_forgotten_sessions() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, b"SET a 1")
    apply(machine, log.entry(IDLE_MILLISECONDS_MAX + 2))
    assert machine.forgets(1, 0)
    assert restored(machine).forgets(1, 0)
    assert restored(machine).hash() == machine.hash()


def test_a_lookup_refuses_writes() -> None:
    with pytest.raises(ValueError, match="not a read"):
        read(KeyValueMachine(), 1, b"SET k v")


@pytest.mark.parametrize(
    "blob",
    [msgpack.packb([[b"NEWER", b"k"]]), msgpack.packb(5), b"\xc1", b""],
)
def test_an_entry_that_this_version_cannot_apply_stops_the_replica(blob: bytes) -> None:
    # Skipping it would let this replica diverge from those that could.
    batch = Batch(1, 1, 1, 1, [], None, blob)
    with pytest.raises(PayloadError):
        apply(KeyValueMachine(), Log().entry(1, batch, is_leader=False))


def test_a_snapshot_reflects_the_time_it_was_prepared() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, *(b"SET k%d 1" % number for number in range(300)), b"SET k1 1 EX 9")
    before = machine.hash()
    chunks = machine.save_snapshot(machine.prepare_snapshot())
    write(machine, log, 2, *(b"SET k%d 2" % number for number in range(400)), b"DEL k1 k2")
    other = KeyValueMachine()
    other.recover_from_snapshot(chunks)
    assert other.hash() == before
    assert read(other, 1, b"GET k1", b"GET k399", b"TTL k1") == [b"1", None, 9]
    assert read(machine, 1, b"GET k1", b"GET k399") == [None, b"2"]


def test_an_abandoned_image_causes_no_more_copies() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, b"SET k v")
    prepared = machine.prepare_snapshot()
    chunks = machine.save_snapshot(prepared)
    next(chunks, None)
    chunks.close()
    with pytest.raises(RuntimeError, match="closed"):
        list(machine.save_snapshot(prepared))


def test_an_image_ends_in_an_error_when_the_state_is_replaced_meanwhile() -> None:
    """Otherwise the snapshot would silently lack keys."""
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, *[b"SET k%d v" % number for number in range(3000)])
    other = KeyValueMachine()
    write(other, Log(), 1, b"SET other v")
    for number in range(3):
        write(machine, log, 1, b"SET big%d " % number + b"v" * 300_000)
    chunks = machine.save_snapshot(machine.prepare_snapshot())
    next(chunks)
    machine.recover_from_snapshot([image(other)])
    with pytest.raises(RuntimeError, match="given up"):
        list(chunks)
    assert machine.hash() == other.hash()
    assert read(machine, 2, b"GET other") == [b"v"]


@pytest.mark.slow
def test_a_state_may_be_replaced_on_another_thread_while_it_is_looked_at() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, *[b"SET k%d v PX 1000" % number for number in range(3000)])
    whole = image(machine)
    seen: set[tuple[int, int]] = set()

    def recover() -> None:
        for _ in range(10):
            machine.recover_from_snapshot([whole])

    thread = threading.Thread(target=recover)
    thread.start()
    while thread.is_alive():
        seen.add((machine.key_count, machine.expires_count))
        assert read(machine, 2, b"GET k7", b"EXISTS k8") == [b"v", 1]
    thread.join()
    assert seen == {(3000, 3000)}


def test_a_state_that_is_replaced_refused_or_discarded_is_freed_without_the_collector() -> None:
    """A shard hardly ever collects old objects, and never those that it has recovered."""
    with uncollected():
        machine = KeyValueMachine()
        machine.keep_images_with(partial(print, machine))
        write(machine, Log(), 1, b"SET k v", b"EVAL return(1) 0", b"MOVE k 3")
        assert (machine.key_count, key_spaces()) == (1, 2)
        whole = image(machine)
        machine.recover_from_snapshot([whole])
        assert key_spaces() == 2
        with suppress(SnapshotError):
            machine.recover_from_snapshot([whole[:-1]])
        assert key_spaces() == 2
        machine.discard()
        del machine
        assert key_spaces() == 0


def test_a_state_that_is_discarded_within_an_entry_is_freed_too() -> None:
    with uncollected():
        machine, log = KeyValueMachine(), Log()
        machine.may_stop, machine.slices = True, slices_late_after(1)
        assert machine.update([log.entry(1, log.batch(*[b"INCR k"] * 100))]) == []
        machine.discard()
        machine.discard()
        del machine
        assert key_spaces() == 0


def test_a_discarded_state_is_freed_in_parts_and_its_image_stays_whole() -> None:
    machine, parts = KeyValueMachine(), list[Sized]()
    machine.free_with(parts.extend)
    write(machine, Log(), 1, *[b"SET k%d v" % number for number in range(3000)])
    expected, prepared = image(machine), machine.prepare_snapshot()
    machine.discard()
    assert sum(map(len, buckets_in(parts))) == 3000
    assert max(freeing(parts)) < STEPS_PER_SLICE
    assert b"".join(machine.save_snapshot(prepared)) == expected


@pytest.mark.slow
@pytest.mark.parametrize("is_leader", [True, False])
def test_an_entry_yields_when_its_time_slice_ends(is_leader: bool) -> None:
    machines, log = (KeyValueMachine(), KeyValueMachine()), Log()
    filling = log.entry(1, log.batch(b"RPUSH l" + b" element" * 30_000))
    lines = [b"LSET l %d x" % (29 * number) for number in range(1000)]
    update = log.entry(1, log.batch(*lines), is_leader=is_leader)
    for machine in machines:
        apply(machine, filling)
    whole, sliced = machines
    sliced.may_stop = True
    turns: list[Callable[[], None]] = []
    slices = sliced.slices = slices_late_after(100, turns.append)
    assert sliced.update([update]) == []
    slices.begin_soon(steps for steps in sliced.update_incrementally(update))
    for turn in turns:
        turn()
    assert len(turns) == 10
    assert apply(whole, update)[0].results == [OK] * 1000
    assert sliced.hash() == whole.hash()


def test_a_bad_image_leaves_the_state_as_it_was() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, b"SET k v")
    before = machine.hash()
    with pytest.raises(SnapshotError):
        machine.recover_from_snapshot([image(machine)[:-1]])
    assert machine.hash() == before


@pytest.mark.parametrize(
    "line", [b"SET k w", b"SET other v", b"SET k v EX 100", b"DEL k", b"EXPIRE k 10"]
)
def test_the_digest_tells_states_apart(line: bytes) -> None:
    def digest(last: bytes) -> int:
        machine, log = KeyValueMachine(), Log()
        write(machine, log, 1, b"SET k v")
        write(machine, log, 1, last)
        return machine.hash()

    assert digest(line) != digest(b"SET k v")


def test_the_digest_covers_cached_results() -> None:
    def digest(result: bytes) -> int:
        machine, log = KeyValueMachine(), Log()
        write(machine, log, 1, b"SET k " + result)
        write(machine, log, 1, b"GETDEL k")
        return machine.hash()

    assert digest(b"a") != digest(b"b")


KEYS = st.sampled_from([b"a", b"b", b"c"])
LINES = st.one_of(
    st.tuples(
        st.sampled_from(
            [
                b"SET %b 1",
                b"SET %b 2 PX 30",
                b"SET %b 3 KEEPTTL",
                b"INCR %b",
                b"APPEND %b 7",
                b"PEXPIRE %b 20",
                b"PERSIST %b",
                b"DEL %b",
                b"GETDEL %b",
                b"GET %b",
                b"PTTL %b",
                b"SETNX %b 5",
            ]
        ),
        KEYS,
    ).map(lambda parts: parts[0] % parts[1]),
    st.sampled_from([b"FLUSHALL", b"DBSIZE", b"KEYS *", b"MSET a 1 b 2", b"MSETNX a 1 c 2"]),
)
STEPS = st.lists(
    st.tuples(
        st.integers(-5, 40),  # by how much the clock of the leader moves
        st.lists(LINES, max_size=4),
        st.integers(1, 2),  # the session
        st.sampled_from(["send", "repeat", "skip", "acknowledge", "snapshot"]),
    ),
    max_size=15,
)


@pytest.mark.slow
@settings(max_examples=100)
@given(STEPS)
def test_leader_follower_and_restored_replica_agree(
    steps: Sequence[tuple[int, list[bytes], int, str]],
) -> None:
    leader, follower, late = KeyValueMachine(), KeyValueMachine(), KeyValueMachine()
    logs = {1: Log(), 2: Log()}
    sent: dict[int, Batch] = {}
    now_ms = 1000
    for index, (advance_ms, lines, session, action) in enumerate(steps, 1):
        now_ms += advance_ms
        if action == "snapshot":
            late = restored(follower)
        log = logs[session]
        if action == "repeat" and session in sent:
            batch = sent[session]
        else:
            log.sequence += action == "skip"
            batch = log.batch(*lines, session=session)
            log.sequence -= 2 * (action == "skip")
            if action == "acknowledge":
                batch.acknowledged_below = batch.sequence
        sent[session] = batch
        payload = pack_payload(now_ms, [batch])
        (ours,) = apply(leader, Update(index, payload, [batch]))
        (theirs,) = apply(follower, Update(index, payload, None))
        assert apply(late, Update(index, payload, None)) == [theirs]
        assert ours.status == theirs.status
        if ours.results:
            positions = batch.write_positions
            written = ours.results if positions is None else [ours.results[p] for p in positions]
            assert written == theirs.results
        assert leader.hash() == follower.hash() == late.hash()
        assert leader.key_count == follower.key_count == late.key_count
        assert leader.next_deadline_ms == follower.next_deadline_ms == late.next_deadline_ms


def test_the_order_of_eviction_survives_an_image(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions_module, "EVICTIONS_PER_UPDATE_MAX", 1)
    machine, log = KeyValueMachine(), Log()
    for session in (3, 1, 2):
        log.sequence = 0
        apply(machine, log.entry(session, log.batch(b"SET k v", session=session)))
    other = restored(machine)
    for _ in range(3):
        entry = log.entry(10 + IDLE_MILLISECONDS_MAX)
        apply(machine, entry)
        apply(other, entry)
        assert machine.hash() == other.hash()
    assert other.session_count == 0


def test_what_the_leader_applied_and_looked_up_is_counted_once_and_nothing_of_a_replay() -> None:
    leader, follower, log = KeyValueMachine(), KeyValueMachine(), Log()
    lines = (b"SET a 1 PX 5", b"SET b 1", b"GET a", b"GETDEL c", b"SETNX d 1", b"MGET a b c")
    entry = log.entry(100, log.batch(*lines))
    apply(leader, entry)
    apply(follower, Update(entry.index, entry.payload, None))
    assert (leader.take_counts(), follower.take_counts()) == ((3, 2, 0), (0, 0, 0))
    assert read(leader, 200, b"GET a", b"GET b") == [None, b"1"]
    assert leader.take_counts() == (1, 1, 0)
    later = log.entry(200)
    apply(leader, later)
    apply(follower, Update(later.index, later.payload, None))
    assert (leader.take_counts(), follower.take_counts()) == ((0, 0, 1), (0, 0, 0))


@pytest.mark.slow
@pytest.mark.parametrize("is_leader", [True, False])
def test_incremental_and_immediate_apply_give_the_same_result(is_leader: bool) -> None:
    whole, sliced, log = KeyValueMachine(), KeyValueMachine(), Log()
    first = log.batch(b"SET due 1 PX 10")
    many = log.batch(b"GET 7", *[b"SET %d %d" % (n, n) for n in range(3000)], b"GET 7")
    entries = [
        log.entry(5, first),
        log.entry(20, many, many, log.batch(b"DEL 1 2 3"), is_leader=is_leader),
        log.entry(21, log.batch(b"INCR 9"), is_leader=is_leader),
        *(
            log.entry(22, log.batch(b"DEL 4", b"MSETNX " + pairs), is_leader=is_leader)
            for pairs in (
                b" ".join(b"new%d v" % number for number in range(2000)),
                b" ".join(
                    b"%s%d v" % (b"new" if number > 1500 else b"", number + 9000)
                    for number in range(2000)
                )
                + b" new1700 v",
            )
        ),
    ]
    for update in entries:
        expected = apply(whole, update)
        work = sliced.update_incrementally(update)
        steps: list[int] = []
        outcomes: list[BatchOutcome] = []
        while not outcomes:
            try:
                steps.append(next(work))
            except StopIteration as end:
                outcomes = end.value
        assert outcomes == expected
        # An MSETNX that ends within the inline budget is charged in one sum.
        assert sum(cost >= 2 * STEPS_PER_SLICE for cost in steps) <= (update is entries[-1])
        assert sliced.hash() == whole.hash()
        assert sliced.key_count == whole.key_count
    assert whole.key_count == 2996 + 2000


def test_an_entry_of_a_newer_version_is_refused_in_slices_as_well() -> None:
    payload = pack_payload(1, [Batch(1, 1, 1, 1, [[b"WARP", b"k"]])])
    with pytest.raises(PayloadError, match="WARP"):
        list(KeyValueMachine().update_incrementally(Update(1, payload)))
    damaged = pack_payload(1, [Batch(1, 1, 1, 1, [], None, b"\x92\x91\xa1a")])
    with pytest.raises(PayloadError, match="unreadable"):
        list(KeyValueMachine().update_incrementally(Update(1, damaged)))


@pytest.mark.slow
def test_collections_are_the_same_after_an_image_that_was_made_while_they_changed() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, *(b"HSET large f%d 1" % number for number in range(3000)))
    write(machine, log, 1, b"HSET small f 1", b"PEXPIREAT small 99999999999999")
    before = machine.hash()
    chunks = machine.save_snapshot(machine.prepare_snapshot())
    write(machine, log, 2, b"HSET large f1 changed", b"HDEL large f2")
    image = [next(chunks)]
    write(machine, log, 3, b"DEL small", b"HSET new f 1", b"HDEL large f3")
    image += chunks
    other = KeyValueMachine()
    other.recover_from_snapshot(image)
    assert other.hash() == before
    assert read(other, 0, b"HGET large f2", b"HLEN large") == [b"1", 3000]


@pytest.mark.slow
def test_lists_are_the_same_after_an_image_that_was_made_while_they_changed() -> None:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, *(b"RPUSH large %d" % number for number in range(20_000)))
    write(machine, log, 1, b"LPUSH small a b", b"PEXPIREAT small 99999999999999")
    before = machine.hash()
    chunks = machine.save_snapshot(machine.prepare_snapshot())
    write(machine, log, 2, b"LPOP large", b"LPUSH large x", b"LSET large 9999 x")
    image = [next(chunks)]
    write(machine, log, 3, b"RPOPLPUSH large small", b"LREM large 0 7", b"LTRIM large 5 -5")
    image += chunks
    other = KeyValueMachine()
    other.recover_from_snapshot(image)
    assert other.hash() == before
    assert read(other, 0, b"LRANGE large 9998 10000", b"LRANGE small 0 -1") == [
        [b"9998", b"9999", b"10000"],
        [b"b", b"a"],
    ]


def test_a_backup_snapshot_falls_between_two_commands() -> None:
    machine, log, kept = KeyValueMachine(), Log(), list[tuple[bytes, bytes]]()

    def keep(name: bytes) -> None:
        kept.append((name, b"".join(machine.save_snapshot(machine.prepare_image()))))

    machine.keep_images_with(keep)
    write(machine, log, 10, b"SET a 1", b"RAFTER.IMAGE one", b"SET a 2")
    machine.recover_from_snapshot([image(machine)])
    write(machine, log, 20, b"RAFTER.IMAGE two")
    assert [name for name, _ in kept] == [b"one", b"two"]
    for (_, found), value in zip(kept, (b"1", b"2"), strict=True):
        other = KeyValueMachine()
        other.recover_from_snapshot([found])
        assert read(other, 20, b"GET a") == [value]
        assert other.session_count == 0, "what clients are owed is not theirs elsewhere"
