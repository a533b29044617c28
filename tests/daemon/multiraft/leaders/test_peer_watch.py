"""Pulses between shards, and the detection of silent shards."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from rafterd.multiraft.leaders.peer_watch import PeerWatch

HEARTBEAT_TICKS = 2
TIMEOUT_TICKS = 12


class Neighbours:
    """The other nodes as the exchanger and the registry tell of them."""

    def __init__(self) -> None:
        self.met = {2, 3}
        self.counts: dict[int, int | None] = {2: 1, 3: 1}
        self.heard: dict[tuple[int, int], float] = {}
        self.pulses: list[tuple[int, int]] = []
        self.now_seconds = 1000.0

    def pulse(self, node: int, shard: int) -> None:
        self.pulses.append((node, shard))

    def heard_seconds(self, node: int, shard: int) -> float:
        return self.heard.get((node, shard), 0.0)

    def has_met(self, node: int) -> bool:
        return node in self.met

    def shard_count(self, node: int) -> int | None:
        return self.counts[node]


class Bench:
    """A watch, and what it has said."""

    def __init__(self, groups: Mapping[int, Iterable[int]] | None = None) -> None:
        self.neighbours = Neighbours()
        self.silences: list[tuple[int, int, int]] = []
        self.returns: list[tuple[int, int]] = []
        self.watch = PeerWatch(
            groups=groups or {2: (0, 1, 2), 3: (0, 1, 2)},
            exchanger=self.neighbours,
            shard_counts=self.neighbours,
            heartbeat_ticks=HEARTBEAT_TICKS,
            timeout_ticks=TIMEOUT_TICKS,
            on_silence=lambda *silence: self.silences.append(silence),
            on_return=lambda *shard: self.returns.append(shard),
        )

    def tick(self, count: int, *heard: tuple[int, int]) -> None:
        """Let ticks pass in which these shards are heard all the time."""
        for _ in range(count):
            self.neighbours.now_seconds += 0.05
            self.neighbours.heard |= dict.fromkeys(heard, self.neighbours.now_seconds)
            self.watch.tick()


def test_each_shard_gets_one_keepalive_per_interval_for_all_its_groups() -> None:
    bench = Bench({2: range(1000), 3: range(1000)})
    bench.tick(10 * HEARTBEAT_TICKS, (2, 0), (3, 0))
    assert bench.neighbours.pulses == [(2, 0), (3, 0)] * 10
    assert bench.silences == []


def test_only_shards_with_groups_in_common_are_watched() -> None:
    # This is shard 1 of 4, with the groups 1, 5, 9; node 2 has six shards.
    bench = Bench({2: (1, 5, 9), 3: ()})
    bench.neighbours.counts = {2: 6, 3: 6}
    bench.tick(HEARTBEAT_TICKS)
    assert bench.neighbours.pulses == [(2, 1), (2, 3), (2, 5)]
    bench.neighbours.counts[2] = 2
    bench.tick(HEARTBEAT_TICKS)
    assert bench.neighbours.pulses[3:] == [(2, 1)]
    bench.neighbours.counts[2] = None
    bench.tick(HEARTBEAT_TICKS)
    assert len(bench.neighbours.pulses) == 4


def test_a_shard_is_silent_when_the_next_tick_ends_a_timeout_and_not_before() -> None:
    bench = Bench()
    bench.tick(20, (2, 0), (3, 0))
    bench.tick(TIMEOUT_TICKS - 2, (2, 0))
    assert bench.silences == []
    bench.tick(1, (2, 0))
    assert bench.silences == [(3, 0, TIMEOUT_TICKS - 1)]


def test_silence_is_reported_again_after_each_timeout() -> None:
    bench = Bench()
    bench.tick(2, (2, 0), (3, 0))
    bench.tick(3 * TIMEOUT_TICKS, (2, 0))
    assert bench.silences == [(3, 0, TIMEOUT_TICKS * count - 1) for count in (1, 2, 3)]
    assert bench.returns == []
    bench.tick(5 * TIMEOUT_TICKS, (2, 0), (3, 0))
    assert len(bench.silences) == 3
    assert bench.returns == [(3, 0)]


def test_a_shard_whose_connection_is_lost_is_silent_from_then_on() -> None:
    bench = Bench()
    bench.tick(2, (2, 0), (3, 0))
    del bench.neighbours.heard[3, 0]
    bench.tick(TIMEOUT_TICKS, (2, 0))
    assert bench.silences == [(3, 0, TIMEOUT_TICKS - 1)]


def test_a_node_that_has_never_connected_gets_no_keepalives_and_is_not_watched() -> None:
    bench = Bench()
    bench.neighbours.met.remove(3)
    bench.tick(10 * TIMEOUT_TICKS, (2, 0))
    assert set(bench.neighbours.pulses) == {(2, 0)}
    assert bench.silences == []


def test_time_without_ticks_is_not_silence() -> None:
    """After a pause of this process, frames may have arrived that are not read yet."""
    bench = Bench()
    bench.tick(2, (2, 0), (3, 0))
    bench.neighbours.now_seconds += 1000
    bench.tick(TIMEOUT_TICKS - 2)
    assert bench.silences == []
