"""Evicts keys from the groups that a shard leads. See docs/guides/sizing.md."""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final

from rafter_kv.costs import pages_of
from rafter_kv.data.commands.evict import ANY, EVICT, VOLATILE
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.state.databases import with_database
from rafter_kv.data.state.key_usage import NO_EVICTION, UsageRules
from rafter_kv.data.state.victims import Victims
from rafter_kv.server.front_end.in_flight.transaction_lanes import StepResults
from rafterd.counters import Counter
from rafterd.kv_service.feed_trimming import stream_bytes
from rafterd.kv_service.router.lanes import NO_CLIENT

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rafter_core.slices import Work
    from rafter_kv.results import Result
    from rafterd.kv_service.kv_host import KvHost
    from rafterd.multiraft.engine.replica import Replica

HISTORY_MAX: Final = 256
FORGET_MILLISECONDS: Final = 5000
"""How long the state of a group is kept after the last demand."""
_TUNING: Final = ("maxmemory-samples", "lfu-log-factor", "lfu-decay-time")


class Debt:
    """The bytes that a group must evict.

    A node states its excess as of the last entry that it has applied. Evictions after that entry
    are deducted, so that neither a lagging node nor several nodes have the same bytes freed twice.
    """

    def __init__(self, applied: int) -> None:
        # The index by which each eviction was applied, and its bytes.
        self._history = deque([(applied, 0)], HISTORY_MAX)
        self._demands: dict[int, tuple[int, int]] = {}

    def demand(self, node: int, index: int, size_bytes: int) -> None:
        """Update the amount by which a node exceeds its limit."""
        self._demands[node] = index, size_bytes

    def paid(self, index: int, size_bytes: int) -> None:
        """Record an eviction that was applied."""
        self._history.append((index, size_bytes))

    def take(self) -> int:
        """Return the largest open demand, and forget all. One older than the history is ignored."""
        demands, self._demands, history = self._demands, {}, self._history
        open_bytes = [
            size_bytes - sum(paid for at, paid in history if at > index)
            for index, size_bytes in demands.values()
            if index >= history[0][0]
        ]
        return max([0, *open_bytes])


class _Pressed:
    """A group that is led here and was asked to evict. It has one eviction in flight at most."""

    def __init__(self, replica: Replica, hand: int) -> None:
        self.replica = replica
        self.term = replica.node.term
        self.debt = Debt(replica.node.applied)
        self.hand = hand
        self.asked_ms = 0
        self.is_busy = self.falls_short = False
        self.capped_at_bytes = 0
        """The size of the group at the last choice, if that was capped."""


class Evictor:
    """One for each shard, on its loop."""

    def __init__(
        self, host: KvHost, counters: memoryview, seed: int, idle_time_keys_max: int
    ) -> None:
        self._idle_time_keys_max = idle_time_keys_max
        self._host = host
        self._counters = counters
        self._pressed: dict[int, _Pressed] = {}
        self.rules = UsageRules(seed)
        self.is_on = self.takes_any_key = False

    def poll(self, settings: Mapping[str, str], now_seconds: float) -> None:
        """Apply the settings, by their names in Redis, to all replicas. Call it every 100 ms."""
        rules, engine, was_on = self.rules, self._host.engine, self.is_on
        policy = settings["maxmemory-policy"]
        self.is_on = policy != NO_EVICTION
        self.takes_any_key = policy.startswith("allkeys")
        rules.configure(policy, *[int(settings[name]) for name in _TUNING])
        rules.set_time(int(now_seconds * 1000))
        for replica in engine.active if was_on == self.is_on else engine.replicas.values():
            self._track(replica, is_leader=replica.is_leader)
        for group, pressed in [*self._pressed.items()]:
            if not self._leads(pressed) or pressed.asked_ms + FORGET_MILLISECONDS < rules.now_ms:
                del self._pressed[group]

    def elected(self, group: int, now_seconds: float) -> None:
        """Track the use of keys from the first command of a new leadership on."""
        if (replica := self._host.engine.replicas.get(group)) is not None:
            self.rules.set_time(int(now_seconds * 1000))
            self._track(replica, is_leader=True)

    def _track(self, replica: Replica, *, is_leader: bool) -> None:
        machine = replica.machine
        if isinstance(machine, KeyValueMachine):
            is_tracked = self.is_on or (is_leader and machine.key_count <= self._idle_time_keys_max)
            machine.databases.track_usage(self.rules if is_tracked else None)

    def makes_space(self, group: int) -> bool:
        """Return whether a group may grow on a full node, since eviction keeps up."""
        pressed = self._pressed.get(group)
        return self.is_on and (pressed is None or not pressed.falls_short)

    def demand(self, node: int, group: int, index: int, size_bytes: int) -> None:
        """Request eviction in a group led here, given a node's excess at a log index."""
        service = self._host.services.get(group)
        if not self.is_on or service is None or not service.is_settled:
            return
        pressed = self._pressed.get(group)
        if pressed is None:
            hand = self.rules.random.getrandbits(16)
            pressed = self._pressed[group] = _Pressed(self._host.engine.replicas[group], hand)
        pressed.asked_ms = self.rules.now_ms
        pressed.debt.demand(node, index, size_bytes)
        self._begin(pressed)

    def _leads(self, pressed: _Pressed) -> bool:
        replica = pressed.replica
        is_open = self._host.engine.replicas.get(replica.group) is replica
        return self.is_on and is_open and replica.is_leader and replica.node.term == pressed.term

    def _begin(self, pressed: _Pressed) -> None:
        wanted_bytes = 0 if pressed.is_busy else pressed.debt.take()
        if wanted_bytes and self._leads(pressed):
            pressed.is_busy = True
            # The group applies no entry meanwhile, which slows writers to the pace of eviction.
            self._host.engine.read_slowly(pressed.replica, self._evicting(pressed, wanted_bytes))

    def _evicting(self, pressed: _Pressed, wanted_bytes: int) -> Work:
        machine, service = pressed.replica.machine, self._host.services.get(pressed.replica.group)
        assert isinstance(machine, KeyValueMachine), "it is of a data group"
        if service is None or service.admission.frees_expired_data():
            pressed.is_busy = pressed.falls_short = False
            return
        locks, used_bytes = service.locked_keys, machine.used_bytes
        # Skipping locked keys only saves a wait. With the whole group locked it cannot.
        must_wait = not locks.are_free([EVICT])
        victims = Victims(
            machine.databases,
            self.rules,
            lambda key: must_wait or locks.are_free([key]),
            pressed.hand,
            service.now_ms(),
        )
        # The keys of this group alone must not pay for the streams of feeds, which all groups fill.
        databases = machine.databases
        feeds_bytes = sum([stream_bytes(databases, feed) for feed in databases.feeds.feeds])
        wanted_bytes -= wanted_bytes * feeds_bytes // (used_bytes + 1)
        yield from victims.choose(min(wanted_bytes, used_bytes * 3 // 4))
        is_outrun = victims.is_capped and 0 < pressed.capped_at_bytes < used_bytes
        pressed.hand, pressed.falls_short = victims.hand, victims.is_exhausted or is_outrun
        pressed.capped_at_bytes = used_bytes if victims.is_capped else 0
        lane = self._host.lanes.take() if victims.keys and self._leads(pressed) else 0
        if not lane:
            pressed.is_busy = False
            return
        head, commands = [EVICT, VOLATILE if victims.is_volatile else ANY], [[TOGETHER]]
        for database, keys in victims.keys.items():
            commands += [with_database(database, head + part) for part in pages_of(keys)]
        group, end = pressed.replica.group, partial(self._ended, pressed, lane, victims.size_bytes)
        results = StepResults(NO_CLIENT, group, len(commands), end)
        self._host.lanes.submit(lane, group, commands, results)

    def _ended(
        self, pressed: _Pressed, lane: int, size_bytes: int, _group: int, results: list[Result]
    ) -> None:
        """After an error too the bytes count as paid: if they are not, the nodes ask again."""
        self._host.lanes.give_back(lane)
        counts = [result for result in results if isinstance(result, int)]
        self._counters[Counter.EVICTED_KEYS_TOTAL] += sum(counts)
        pressed.debt.paid(pressed.replica.node.last_index, size_bytes)
        pressed.is_busy = False
