"""Measures a shard's CPU time, and divides it between its groups and its connections.

Timing both kinds of work would slow every command. So the division is exact only where it matters
most, in a shard that has just one kind. Otherwise it is estimated from counters, and from what
the same traffic costs the other shards.
"""

from collections.abc import Callable, Iterable
from typing import Final

from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd
from rafterd.mailboxes import Load
from rafterd.multiraft.counters import Counter, GroupCounter
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.resources import Resources
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.shared import SharedState

# Typical costs, relative to a client's command without its system calls.
SOCKET_CALL_COST: Final = 4
GROUP_COMMAND_COST: Final = 2
GROUP_WRITE_COST: Final = 4
ENTRY_COST: Final = 16
READING_SECONDS_MAX: Final = 5.0
"""An older reading of the machine says nothing about its free CPU now."""


class LoadGauge:
    """The load of one shard. Call it on the shard's event loop."""

    def __init__(
        self,
        shard: int,
        shared: SharedState,
        front: FrontEnd,
        environment: Environment,
        is_movable: Callable[[ClientConnection], bool],
    ) -> None:
        self._shard = shard
        self._shared = shared
        self._front = front
        self._environment = environment
        self._is_movable = is_movable
        self._totals = self._read_totals()
        self._resources = (-READING_SECONDS_MAX, Resources())

    def read(
        self, since_seconds: float, now_seconds: float, others: Iterable[Load]
    ) -> tuple[Load, int]:
        """Return the load since the last call, and how many movable connections were active."""
        before, self._totals = self._totals, self._read_totals()
        cores, traffic, groups = (
            max(0.0, now - then) / (now_seconds - since_seconds)
            for now, then in zip(self._totals, before, strict=True)
        )
        busy = part = min(1.0, cores)
        if not traffic:
            return Load(busy), 0
        if groups:
            # Counters underrate expensive commands, such as scripts.
            costs = [load.busy / load.traffic for load in others if load.traffic]
            part = traffic * min([busy / (traffic + groups), *costs])
        everyone = self._front.clients.connections.values()
        active = [each for each in everyone if each.last_seconds >= since_seconds]
        if not active:  # they have closed
            return Load(busy, part, 0.0, traffic), 0
        shared = sum(not each.answers_for_shard for each in active) / len(active)
        count = sum(map(self._is_movable, active))
        return Load(busy, part * shared, part * (count / len(active)), traffic), count

    def free_cores(self, now_seconds: float) -> float:
        """Return the machine's idle cores since the last call, or 0 if that was long ago."""
        then_seconds, before = self._resources
        now = self._environment.resources()
        self._resources, seconds = (now_seconds, now), now_seconds - then_seconds
        return now.free_cores(before, seconds) if seconds < READING_SECONDS_MAX else 0.0

    def _read_totals(self) -> tuple[float, int, int]:
        """Return the CPU time, the traffic, and the cost of the groups."""
        shared, clients = self._shared, self._front.clients
        calls = clients.statistics.reads + clients.statistics.writes
        groups = ENTRY_COST * shared.get(self._shard, Counter.ENTRIES_APPLIED_TOTAL)
        for group in self._front.groups:
            if shard_of_group(group, shared.shards) == self._shard:
                groups += GROUP_COMMAND_COST * shared.get_group(group, GroupCounter.COMMANDS_TOTAL)
                groups += GROUP_WRITE_COST * shared.get_group(group, GroupCounter.WRITES_TOTAL)
        traffic = SOCKET_CALL_COST * calls + clients.commands_total
        return self._environment.cpu_seconds(), traffic, groups
