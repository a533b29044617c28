from rafter_kv.results import finish
from rafter_kv.values.consumer_group import NEVER, UNKNOWN, Consumer, ConsumerGroup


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
    assert group.release(1)
    assert not group.release(1)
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
    fork.release(2)
    assert (pending_of(group, b"a"), pending_of(group, b"b")) == ([1], [2])
    assert group.pending.get(1) == (b"a", 10, 1)
    consumer: Consumer | None = group.consumer(b"a")
    assert consumer is not None
    assert consumer.seen_ms == 5
    assert (pending_of(fork, b"a"), pending_of(fork, b"b")) == ([3], [1])
