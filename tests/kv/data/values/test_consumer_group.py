from random import Random

from rafter_core.slices import finish
from rafter_kv.data.values.consumer_group import NEVER, UNKNOWN, Consumer, ConsumerGroup


def group_of(*names: bytes) -> ConsumerGroup:
    group = ConsumerGroup(0, 0, UNKNOWN)
    for name in names:
        group.add_consumer(name, 5)
    return group


def pending_of(group: ConsumerGroup, name: bytes) -> list[int]:
    consumer = group.consumer(name)
    assert consumer is not None
    return consumer.pending.between(0, 1000)[0]


def test_an_entry_is_pending_for_one_consumer() -> None:
    group = group_of(b"a", b"b")
    group.deliver(1, b"a", 10, 1)
    group.deliver(1, b"b", 20, 2)
    assert group.pending.get(1) == (b"b", 20, 2)
    assert (pending_of(group, b"a"), pending_of(group, b"b")) == ([], [1])
    assert group.acknowledge(1)
    assert not group.acknowledge(1)
    assert pending_of(group, b"b") == []


def test_deleting_a_consumer_removes_only_its_entries() -> None:
    group = group_of(b"a", b"b")
    empty_bytes = group.size_bytes
    for entry_id in range(1, 1000):
        group.deliver(entry_id, b"a" if entry_id % 3 else b"b", 10, 1)
    finish(group.remove_consumer(b"a"))
    assert group.pending.between(0, 1000)[0] == pending_of(group, b"b") == list(range(3, 1000, 3))
    finish(group.remove_consumer(b"b"))
    assert len(group.pending) == len(group.consumers) == 0
    assert group.size_bytes < empty_bytes


def test_a_read_creates_the_consumer_and_updates_its_seen_time() -> None:
    group = group_of()
    assert group.meet(b"new", 7).active_ms == NEVER
    assert group.meet(b"new", 8).seen_ms == 8
    assert len(group.consumers) == 1


def test_a_fork_and_its_original_do_not_see_each_other() -> None:
    group = group_of(b"a", b"b")
    group.deliver(1, b"a", 10, 1)
    group.deliver(2, b"b", 10, 1)
    fork = group.fork(1)
    fork.deliver(1, b"b", 20, 2)
    fork.deliver(3, b"a", 20, 1)
    fork.meet(b"a", 99)
    fork.acknowledge(2)
    assert (pending_of(group, b"a"), pending_of(group, b"b")) == ([1], [2])
    assert group.pending.get(1) == (b"a", 10, 1)
    consumer: Consumer | None = group.consumer(b"a")
    assert consumer is not None
    assert consumer.seen_ms == 5
    assert (pending_of(fork, b"a"), pending_of(fork, b"b")) == ([3], [1])


def test_the_queue_is_the_same_whenever_it_is_built() -> None:
    early, late = group_of(b"a", b"b"), group_of(b"a", b"b")
    finish(early.build_queue())
    for group in (early, late):
        random = Random(1)
        for _ in range(3000):
            entry_id, choice = random.randrange(600), random.random()
            if choice < 0.6:
                group.deliver(entry_id, random.choice((b"a", b"b")), random.randrange(50), 1)
            elif choice < 0.8:
                group.release(entry_id, 1)
            else:
                group.acknowledge(entry_id)
        finish(group.remove_consumer(b"b"))
    finish(late.build_queue())
    assert late.released is not None
    expected = [entry_id for _, entry_id in late.released.items()]
    delivered = sorted((each[1], entry_id) for entry_id, each in late.pending.items() if each[0])
    expected += [entry_id for time_ms, entry_id in delivered if time_ms <= 30]
    assert (early.count_queued(30, 9999), early.next_queued_ms(30)) == (len(expected), 31)
    assert early.take_queued(30, 0) == late.take_queued(30, 0) == expected


def test_deleting_a_consumer_costs_nothing_for_the_entries_of_others() -> None:
    group = group_of(b"a", b"b")
    for entry_id in range(10_000):
        group.deliver(entry_id, b"b" if 0 < entry_id < 9999 else b"a", 10, 1)
    fork = group.fork(1)
    finish(fork.remove_consumer(b"a"))
    assert len({*fork.pending.chunks} - {*group.pending.chunks}) == 2
