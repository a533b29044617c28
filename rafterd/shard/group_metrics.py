"""Publishes the counters of a shard's groups: keys, sessions, indexes, memory and proposals.

It also lets the groups pack their idle collections, and update their search indexes.
"""

from typing import Final

from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.search.builder import NO_FIGURES, Figures
from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.engine.engine import Engine
from rafterd.shard.index_host import IndexHost
from rafterd.shard.memory.limit import ShardMemory

LIVE_BYTES_MAX: Final = 128 << 20
"""The memory budget of a shard for unpacked small collections."""
SIGNS_GRACE_SECONDS: Final = 2.0
"""How long eviction may take to make room, before the sign bits of vectors are freed."""

PERIOD_SECONDS = 1.0
"""The shortest time between two counts of the same group."""
COUNTS_MAX = 16
"""The greatest number of groups that are counted in one round."""
BUILDING_HANDICAP: Final = 1 << 20
"""The same for any progress, so that leadership does not follow the fastest build.

It is higher by 1 until a restarted replica has the indexes that the others can search.
"""


class GroupMetrics:
    """Writes the counters of all groups of one shard. Call it on the shard's event loop."""

    def __init__(
        self,
        *,
        engine: Engine,
        counters: memoryview,
        memory: ShardMemory,
    ) -> None:
        self.key_counts = KeyCounts()
        self.unfinished: set[int] = set()
        """Groups that must stay awake for the next call of `publish`."""
        self.handicaps: dict[int, int] = {}
        """The groups that lack search indexes: see `rafterd.multiraft.leaders.handicaps`."""
        self._engine = engine
        self._counters = counters
        self._memory = memory
        self._sessions: dict[int, int] = {}
        self._sessions_total = 0
        self._indexes: dict[int, Figures] = {}
        self._full_since: float | None = None

    def remove(self, group: int) -> None:
        """Stop counting a group that this shard no longer serves."""
        self._count_sessions(group, 0)
        self._count_indexes(group, NO_FIGURES)
        self._memory.count(group, 0)

    def publish(self, now_seconds: float) -> None:
        """Write the counters of the groups that are awake; those of the others have not changed."""
        pending = 0
        self.key_counts.begin(now_seconds)
        self.unfinished.clear()
        live_bytes_max = min(LIVE_BYTES_MAX, self._memory.cache_bytes_max())
        if live_bytes_max:
            self._full_since = None
        else:
            self._free_signs(now_seconds)
        for replica in self._engine.active:
            pending += replica.proposals_count
            machine = replica.machine
            if not isinstance(machine, KeyValueMachine):
                continue
            group = replica.group
            self.key_counts.publish(group, replica.node.applied, machine, replica.words)
            if not isinstance(machine.index_builder.host, IndexHost):
                machine.index_builder.host = IndexHost(group, self._engine, self._memory)
            if machine.rest(live_bytes_max // len(self._engine.active)):
                self.unfinished.add(group)
            self._count_sessions(group, machine.session_count)
            figures = machine.index_builder.figures
            self._count_indexes(group, figures, bool(replica.words[GroupCounter.IS_CATCHING_UP]))
            replica.words[GroupCounter.INDEX_PERCENT] = figures.percent
            replica.words[GroupCounter.INDEXES_BUILT] = figures.built
            replica.words[GroupCounter.INDEXES_FAILED] = figures.failed
            used_bytes = machine.used_bytes
            replica.words[GroupCounter.DATA_BYTES] = used_bytes
            self._memory.count(group, used_bytes)
        self.unfinished |= self.key_counts.outdated
        self._counters[Counter.PROPOSALS_PENDING] = pending
        self._counters[Counter.SESSIONS] = self._sessions_total

    def _free_signs(self, now_seconds: float) -> None:
        """Make the sign bits of all groups give way to data, and to the builds of other indexes."""
        if self._full_since is None:
            self._full_since = now_seconds
        if self._memory.evictor.is_on and now_seconds < self._full_since + SIGNS_GRACE_SECONDS:
            return
        for replica in filter(None, map(self._engine.replicas.get, self._indexes)):
            machine = replica.machine
            if not isinstance(machine, KeyValueMachine) or machine.is_mid_entry:
                continue
            if machine.index_builder.give_up_signs(machine):
                self._engine.mark(replica)  # only groups that are awake are measured

    def _count_indexes(self, group: int, figures: Figures, is_starting: bool = False) -> None:
        if figures.percent or figures.failed:
            building = BUILDING_HANDICAP + is_starting
            self.handicaps[group] = building if figures.percent else figures.failed
        else:
            self.handicaps.pop(group, None)
        if figures != self._indexes.get(group, NO_FIGURES):
            self._indexes[group] = figures
            counters, groups = self._counters, self._indexes.values()
            counters[Counter.SEARCH_DOCUMENTS] = sum([each.documents for each in groups])
            counters[Counter.SEARCH_INDEX_BYTES] = sum([each.used_bytes for each in groups])
            counters[Counter.SEARCH_BACKLOG_KEYS] = sum([each.backlog for each in groups])

    def _count_sessions(self, group: int, count: int) -> None:
        self._sessions_total += count - self._sessions.get(group, 0)
        self._sessions[group] = count


class KeyCounts:
    """Writes the key counts of a shard's groups to shared memory, some groups in each round.

    A round is one call of `begin`, and then of `publish` for each group. `outdated` are the groups
    of this round that have changed since their last count.

    Counting the keys of one group takes about 40 µs, and longer under load. So each round counts
    only some of the groups.
    """

    def __init__(self) -> None:
        self.outdated: set[int] = set()
        self._counts_left = 0
        self._now_seconds = 0.0
        # By group: when it may be counted again, and the applied index of its last count.
        self._counted: dict[int, tuple[float, int]] = {}

    def begin(self, now_seconds: float) -> None:
        self._now_seconds = now_seconds
        self._counts_left = COUNTS_MAX
        self.outdated.clear()

    def publish(self, group: int, index: int, machine: KeyValueMachine, words: memoryview) -> None:
        """Count the keys of a group, if it has changed and this round may still count it.

        `index` is the last applied index, and `words` are the words of the group.
        """
        due_seconds, counted_index = self._counted.get(group, (0.0, -1))
        if index == counted_index:
            return
        if not self._counts_left or self._now_seconds < due_seconds:
            self.outdated.add(group)
            return
        self._counts_left -= 1
        self._counted[group] = self._now_seconds + PERIOD_SECONDS, index
        counts = machine.database_counts
        words[GroupCounter.KEYS] = sum(keys for keys, _ in counts.values())
        words[GroupCounter.EXPIRES] = sum(expires for _, expires in counts.values())
        for number, (keys, expires) in counts.items():
            words[GroupCounter.KEYS_OF_DATABASE + number] = keys
            words[GroupCounter.EXPIRES_OF_DATABASE + number] = expires
