from rafter_kv.data.state.transactions import Hold
from rafter_kv.server.front_end.in_flight.key_waiter import AwaitedKeys
from rafterd.kv_service.leader.blocked_at_leader import WaiterId, WaitingList
from tests.daemon.fakes import Sizes


class Line:
    """A waiting list, and whom it has called."""

    def __init__(self) -> None:
        self.machine = Sizes()
        self.called: list[int] = []
        self.queued: list[int] = []
        self.held_by: dict[bytes, int] = {}
        self.list = WaitingList(self.machine, self._call, self._holder_of)

    def _holder_of(self, keys: list[bytes]) -> int:
        return max((self.held_by.get(key, 0) for key in keys), default=0)

    def _call(self, waiter: WaiterId, is_called: bool) -> None:
        (self.called if is_called else self.queued).append(waiter[2])

    def begin(self, number: int, *keys: bytes, kind: str = "list", seen: bytes = b"") -> None:
        """Register a waiter, whose number is also its arrival time."""
        awaited = AwaitedKeys(1, 0, kind, list(keys), [seen] * len(keys) if seen else [])
        self.list.begin((1, 0, number), awaited, number)

    def end(self, number: int) -> None:
        self.list.end((1, 0, number))

    def push(self, key: bytes, size: int, kind: str = "list") -> list[int]:
        """Set a key's member count, and return the woken waiters."""
        self.machine.set(key, size, kind)
        self.called.clear()
        self.list.poll()
        return self.called


def test_one_waiter_per_member_is_woken_in_arrival_order() -> None:
    line = Line()
    for number in (3, 1, 2, 4):
        line.begin(number, b"k")
    assert line.queued == [3, 1, 2, 4]
    assert line.push(b"k", 2) == [1, 2]
    assert line.push(b"k", 2) == []
    assert line.push(b"k", 3) == [3]


def test_a_key_that_a_command_names_twice_counts_once() -> None:
    line = Line()
    line.begin(1, b"k", b"k")
    line.begin(2, b"k")
    assert line.push(b"k", 1) == [1]
    line.end(1)
    assert line.called == [1, 2]
    line.end(2)
    assert not line.machine.watched


def test_serving_a_waiter_wakes_the_next() -> None:
    line = Line()
    for number in (1, 2, 3):
        line.begin(number, b"k")
    assert line.push(b"k", 1) == [1]
    line.end(1)  # its client has gone, and the member is still there
    assert line.called == [1, 2]
    assert line.push(b"k", 0) == []
    line.end(2)
    assert line.push(b"k", 1) == [3]


def test_a_waiter_that_got_nothing_keeps_its_position() -> None:
    line = Line()
    line.begin(1, b"k")
    line.begin(2, b"k")
    assert line.push(b"k", 1) == [1]
    line.push(b"k", 0)  # somebody else has taken it
    line.begin(1, b"k")
    assert line.push(b"k", 1) == [1]


def test_a_ready_or_wrongly_typed_key_wakes_a_new_waiter_at_once() -> None:
    line = Line()
    line.machine.set(b"ready", 1)
    line.machine.set(b"text", 1, "string")
    line.begin(1, b"empty", b"ready")
    line.begin(2, b"text")
    assert line.called == [1, 2]
    line.begin(3, b"ready")
    assert line.queued == [3]


def test_a_waiter_on_a_locked_key_is_answered_after_the_transaction() -> None:
    line = Line()
    line.held_by = {b"a": 7, b"b": 8}
    line.machine.held = {number: Hold(1, 0, [], (), None) for number in (7, 8)}
    line.begin(1, b"a", b"b")
    line.begin(2, b"a")
    line.begin(3, b"free")
    line.begin(4, b"b")
    line.end(4)
    assert (line.called, line.queued) == ([], [3])
    for key in (b"b", b"a"):
        del line.machine.held[line.held_by.pop(key)]
        line.machine.set(key, 1, "zset")  # in which they find an error
        line.list.poll()
        assert line.called == ([] if key == b"b" else [2, 1])


def test_a_change_to_another_type_wakes_nobody() -> None:
    line = Line()
    line.begin(1, b"k")
    assert line.push(b"k", 5, "hash") == []
    assert line.push(b"k", 1) == [1]


def test_all_stream_waiters_are_woken_by_an_unseen_entry() -> None:
    line = Line()
    line.machine.set(b"s", 3, "stream")
    line.begin(1, b"s", kind="stream", seen=b"3")
    line.begin(2, b"s", kind="stream", seen=b"3")
    assert line.called == []
    line.begin(3, b"s", kind="stream", seen=b"2")
    assert line.called == [3]
    assert line.push(b"s", 4, "stream") == [1, 2]


def test_only_keys_that_somebody_waits_for_are_watched() -> None:
    line = Line()
    line.begin(1, b"a", b"b", b"a")
    line.begin(2, b"b")
    assert line.machine.watched == {(0, b"a"), (0, b"b")}
    line.end(1)
    assert line.machine.watched == {(0, b"b")}
    line.list.end_all_of(1, 1)
    assert len(line.list) == 1
    line.list.end_all_of(1, 0)
    assert line.machine.watched == set()
    line.begin(3, b"a")
    line.list.clear()
    assert line.machine.watched == set()
    assert len(line.list) == 0


def test_waiters_for_a_key_that_has_moved_are_called_even_if_they_register_later() -> None:
    line = Line()
    line.begin(1, b"stays")
    line.begin(2, b"stays", b"moves")
    line.machine.moved.add(b"moves")
    line.list.poll()
    line.begin(3, b"moves")
    line.begin(4, b"stays")
    assert line.called == [2, 3]


def test_the_work_for_the_readers_of_a_stream_is_linear() -> None:
    line = Line()
    line.machine.set(b"s", 1, "stream")
    for number in range(200):
        line.begin(number, b"s", kind="stream", seen=b"1")
        line.push(b"s", 1, "stream")
    assert len(line.push(b"s", 2, "stream")) == 200
    for number in range(200):
        line.end(number)
    assert line.machine.comparisons <= 4 * 200


def test_consumers_are_called_until_their_counts_cover_the_new_entries() -> None:
    line = Line()
    line.machine.set(b"s", 1, "stream")
    for number, wanted in enumerate([2, 2, 0, 1]):
        line.list.begin((1, 0, number), AwaitedKeys(1, 0, "stream", [b"s"], [], b"g", wanted), 0)
    assert line.push(b"s", 1 + 3, "stream") == [0, 1]
    assert line.push(b"s", 1 + 100, "stream") == [2]


def test_calls_to_a_late_node_reserve_again_once_it_is_heard_from() -> None:
    line = Line()
    for number in (1, 2, 3):
        line.begin(number, b"k")
    line.push(b"k", 1)
    assert (line.list.expire_calls(), line.called) == (True, [1])
    assert (line.list.expire_calls(), line.called) == (False, [1, 2, 3])
    line.push(b"k", 0)
    for number in (1, 2, 3):
        line.begin(number, b"k")
    assert line.push(b"k", 1) == [1]


def waiting_on(*nodes: int) -> Line:
    """Return a list with one waiter for k on each of these nodes, numbered from 0."""
    line = Line()
    for number, node in enumerate(nodes):
        line.list.begin((node, 0, number), AwaitedKeys(1, 0, "list", [b"k"], []), number)
    return line


def test_waiters_that_one_entry_wakes_are_called_shard_by_shard() -> None:
    line = waiting_on(1, 1, 2, 1)
    assert line.push(b"k", 3) == [0, 1]
    line.end(1)  # without taking its member, which passes to the last
    assert line.called == [0, 1]
    line.end(0)
    assert line.called == [0, 1, 2]
    line.list.end((2, 0, 2))
    assert line.called == [0, 1, 2, 3]


def test_waiters_that_different_entries_wake_do_not_delay_each_other() -> None:
    line = waiting_on(1, 2)
    assert line.push(b"k", 1) == [0]
    assert line.push(b"k", 2) == [1]


def test_a_hung_node_delays_a_wave_only_once() -> None:
    line = waiting_on(2, 1, 2, 1, 3)
    assert line.push(b"k", 5) == [0]
    line.list.expire_calls()
    line.list.expire_calls()
    assert sorted(line.called) == [0, 1, 2, 3]


def test_waiters_are_not_called_while_an_entry_is_half_applied() -> None:
    line = Line()
    line.begin(1, b"k")
    line.begin(2, b"k")
    assert line.push(b"k", 1) == [1]
    line.machine.is_applying = True
    line.machine.set(b"transient", 1)
    line.begin(3, b"transient")
    line.end(1)
    assert line.called == [1]
    line.machine.is_applying = False
    assert line.push(b"transient", 0) == [2]
    assert line.queued == [1, 2, 3]


class IdleEntries(Sizes):
    """Each stream has one pending entry, delivered at 1,000 ms."""

    def count_idle(
        self, database: int, key: bytes, group: bytes, until_ms: int, count_max: int
    ) -> tuple[int, int | None]:
        return (1, None) if until_ms >= 1000 else (0, 1000)


def test_one_consumer_is_called_for_an_entry_that_becomes_idle() -> None:
    machine, called = IdleEntries(), []
    machine.set(b"s", 1, "stream")
    waiting = WaitingList(
        machine, lambda who, now: called.append(who[2]) if now else None, lambda _: 0
    )
    for number, claim_ms in enumerate((-1, 900, 500, 500)):
        awaited = AwaitedKeys(1, 0, "stream", [b"s"], [b"0-0"], b"g", claim_ms=claim_ms)
        waiting.begin((1, 0, number), awaited, number)
    assert waiting.advance(1499)
    assert called == []
    assert waiting.advance(1500)
    assert called == [2]
    waiting.end_all_of(1, 0)
    assert not waiting.advance(2000)
