"""The real map, planner, resharder and split policy, around nodes that only count bytes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from rafter_core.features import FEATURE_LEVEL
from rafter_core.slices import Work
from rafter_kv.replica_placement.room import FILL_MAX, Space
from rafter_kv.replica_placement.spread import Load
from rafter_kv.slots import SLOT_COUNT
from rafterd.cluster_map.layout import AddNode, GroupSettled, LabelNode, PlaceGroup
from rafterd.cluster_map.layout_changes import placement_of, serving_nodes
from rafterd.cluster_map.planner import LOADS_SECONDS, Planner
from rafterd.cluster_map.records import (
    Command,
    CreateMap,
    GroupRecord,
    MapState,
    NodeRecord,
    RaiseLevel,
    UpdateNode,
)
from rafterd.cluster_map.resharder import Resharder
from rafterd.cluster_map.room_watch import RoomWatch, Usage
from rafterd.cluster_map.sharding import MigrationProgress, StartMigration
from rafterd.cluster_map.sharding_changes import table_of
from rafterd.config.schema import ShardingSection
from rafterd.multiraft.placement import node_of, shard_of_group
from rafterd.split_policy.advisor import Advisor
from rafterd.split_policy.free_space import below_limit_bytes
from rafterd.split_policy.moves import slot_counts
from rafterd.split_policy.reports import Figures, History, Report, Use
from tests.daemon.cluster_map.kit import after

GIB = 1 << 30
AWAY_SECONDS = 20
STEPS_MAX = 5000
_PIPELINE = Use(1000, True, tuple(range(0, SLOT_COUNT, 2048)), is_pipeline=True)


class Machine(NamedTuple):
    zone: str
    limit_bytes: int = GIB
    shards: int = 1


class PlannedCluster:
    """Fails as soon as an automatic move overfills a node, or spreads a group over fewer zones.

    Copies take a random time, and their targets report no data until they are complete.
    """

    def __init__(self, machines: list[Machine], seed: int = 0) -> None:
        self.machines = dict(enumerate(machines, 1))
        self.up = {*self.machines}
        self.slot_bytes = self.moves = 0
        self.full_steps: list[int] = []
        """The slot counts of those `moves` that were as large as a full cache allows."""
        self.is_cache = False
        """Whether the data grows or shrinks until the fullest node is at 95%."""
        self.seconds = self.busy_seconds = 0.0
        self._random = Random(seed)
        self._copies = {1: {1, 2, 3}}
        self._slots = Counter({1: SLOT_COUNT})
        self._migrating = Counter[int]()
        group = GroupRecord(1, 0, SLOT_COUNT - 1, [1, 2, 3])
        self.state = after(
            MapState(),
            CreateMap([*map(self._record, self.machines)], [group]),
            RaiseLevel(FEATURE_LEVEL),
            *(LabelNode(node, each.zone) for node, each in self.machines.items() if each.zone),
        )
        self.elect()

    def elect(self) -> None:
        """Give group 0 a new leader, which knows only the map."""
        survey: Any = self
        room = RoomWatch(self._gather, self._now).room
        advisor = Advisor(ShardingSection(), survey, self._now)
        self._planner = Planner(AWAY_SECONDS, self._now, self._loads, room=room)
        self._resharder = Resharder(
            advisor, True, lambda: self.up, lambda *_: None, self._now, room=room
        )

    def do(self, *commands: Command) -> None:
        self.state = after(self.state, *commands)

    def add(self, machine: Machine) -> None:
        node = len(self.machines) + 1
        self.machines[node] = machine
        self.up.add(node)
        record = self._record(node)
        self.do(AddNode(node, record.host, record.base_port), UpdateNode(record))
        self.do(LabelNode(node, machine.zone))

    def load(self, data_bytes: float, steps: int = 20) -> None:
        """Grow to this size in pipelines, and pause whenever the cluster spreads."""
        for _ in range(steps):
            self.slot_bytes += int(data_bytes / SLOT_COUNT / steps)
            self.busy_seconds = self.seconds
            assert max(self.fills().values()) < 1, "writes are refused"
            self.settle(3)

    def settle(self, quiet_seconds: float = LOADS_SECONDS + AWAY_SECONDS) -> None:
        """Run until nothing has happened for a while."""
        changed_seconds = self.seconds
        for _ in range(STEPS_MAX):
            if self.step():
                changed_seconds = self.seconds
            elif self.seconds > changed_seconds + quiet_seconds:
                return
            elif self.seconds > changed_seconds + 10:
                self.seconds += 9
        raise AssertionError("moves do not end")

    def step(self) -> bool:
        """Let a second pass, and return whether anything is moving."""
        self.seconds += 1
        if self.is_cache and not (self._is_copying or self._migrating or self._is_preparing):
            self.slot_bytes = 1
            self.slot_bytes = int(0.95 / max(self.fills().values()))
        before = self.state
        for _ in range(4):
            if command := self._resharder.next_change(self.state) or self._next_move():
                self._apply_checked(command)
        return self._copy() or self.state is not before

    def _next_move(self) -> PlaceGroup | None:
        """Give the planner the ticks to finish its search, which takes no time here."""
        planner = self._planner
        for _ in range(100):
            command = planner.next_change(self.state, self.up)
            if command or planner._plan is None or self._is_copying:
                break
        return command

    @property
    def _is_copying(self) -> bool:
        return not all(each.is_settled for each in self.state.layout.placements.values())

    @property
    def _is_preparing(self) -> bool:
        """Whether a migration is decided. What clients write from then on may exceed FILL_MAX."""
        _, number, until_seconds = self._resharder._decision or (None, -1, 0.0)
        return number == self.state.sharding.number and self.seconds <= until_seconds

    @property
    def zones(self) -> dict[int, str]:
        """The nodes that may have replicas."""
        nodes = serving_nodes(self.state)
        return {node: self.machines[node].zone for node in nodes if node in self.up}

    def members(self) -> dict[int, list[int]]:
        """Return the nodes of the groups that have slots."""
        return {group: self._nodes(group) for group in self._slots}

    def size(self, group: int) -> int:
        return self._slots[group] * self.slot_bytes

    def fills(self) -> dict[int, float]:
        """Return how full the nodes would be if all copies ended before anything is deleted."""
        slots = Counter[int]()
        for group, count in (self._slots + self._migrating).items():
            for node in self._copies.get(group, set()).union(self._nodes(group)):
                slots[node] += count
        return {n: slots[n] * self.slot_bytes / self.machines[n].limit_bytes for n in self.up}

    def _apply_checked(self, command: Command) -> None:
        if isinstance(command, PlaceGroup):
            source = target = command.group
        elif isinstance(command, StartMigration):
            source, target = command.source, command.target
        else:
            self.do(command)
            return
        before, was_full = self._nodes(source), self.fills()
        self.do(command)
        if isinstance(command, StartMigration) and self.state.sharding.migration:
            self._migrating = slot_counts(self.state.sharding.migration.unpack()[3]) - self._slots
            count, least_bytes = (
                self._migrating.total(),
                min(x.limit_bytes for x in self.machines.values()),
            )
            if self.is_cache and abs(count - 0.04 * least_bytes / self.slot_bytes) <= 1:
                self.full_steps.append(count)
        nodes = self._nodes(target)
        is_drain = source == target and bool({*before}.difference(serving_nodes(self.state), nodes))
        is_requested = is_drain or (source != target and self.state.sharding.goal is not None)
        self.moves += source != target or {*nodes} != {*before}
        may_evict = self.is_cache and source == target and not {*before} <= self.zones.keys()
        # A replica of a cache whose nodes are all above FILL_MAX may go to one that gets as full.
        if (
            self.is_cache
            and source == target
            and min(was_full.get(x, 0) for x in before) > FILL_MAX
        ):
            usual_max = max(was_full[node] for node in before)
        else:
            usual_max = FILL_MAX
        for node, fill in () if may_evict else self.fills().items():
            fill_max = 1 if is_requested or node in before else usual_max
            assert fill <= max(was_full[node], fill_max), (command, node)
        reachable = self.zone_count([*self.zones])
        assert self.zone_count(nodes) >= min(self.zone_count(before), reachable), command

    def zone_count(self, nodes: list[int]) -> int:
        return len({self.machines[node].zone or node for node in nodes})

    def _copy(self) -> bool:
        is_copying = False
        for group in self.state.groups:
            placement, nodes = placement_of(self.state, group), {*self._nodes(group)}
            copies = self._copies.setdefault(group, nodes)
            if not placement.is_settled and nodes - copies <= self.up:
                is_copying = True
                if self._random.random() < 0.5:
                    self._copies[group] = nodes
                    self.do(GroupSettled(group, placement.version))
        if self._migrating and (not self.slot_bytes or self._random.random() < 0.5):
            self.do(MigrationProgress(self.state.sharding.number, 100, 0, True, True))
            self._slots, self._migrating = slot_counts(table_of(self.state)), Counter()
        return is_copying or bool(self._migrating)

    def _nodes(self, group: int) -> list[int]:
        return [*map(node_of, placement_of(self.state, group).replicas)]

    def _record(self, node: int) -> NodeRecord:
        return NodeRecord(node, node, "host", 100 * node, self.machines[node].shards)

    def _now(self) -> float:
        return self.seconds

    # What the nodes report --------------------------------------------------------------------

    def _loads(self, _nodes: object) -> dict[int, Load]:
        return {group: Load(self.size(group)) for group in self._slots}

    def _usage(self) -> Usage:
        holders = {group: sorted(nodes & self.up) for group, nodes in self._copies.items()}
        used = Counter[int]()
        for group, nodes in holders.items():
            used.update(dict.fromkeys(nodes, self.size(group)))
        spaces = {
            node: Space(
                used[node], self.machines[node].limit_bytes, 0, self.is_cache, self.is_cache
            )
            for node in self.up
        }
        return Usage(spaces, {group: self.size(group) for group in holders}, holders)

    def _gather(self, finish: Callable[[Usage], Work]) -> None:
        for _ in finish(self._usage()):
            pass

    def begin(self, _history: History) -> None:
        """As a `Survey`, begin a round."""

    def result(self) -> Figures:
        """As a `Survey`, return the reports of all shards."""
        spaces, sizes, holders = self._usage()
        shards = {node: self.machines[node].shards for node in self.up}
        reports = {
            (node, shard): Report(
                below_maxmemory_bytes=below_limit_bytes(limit, used, shards[node], self.is_cache)
            )
            for node, (used, limit, *_) in spaces.items()
            for shard in range(shards[node])
        }
        for group in self._slots:
            leader = min(holders[group], key=lambda node: node != self._nodes(group)[0], default=0)
            for node in holders[group]:
                report = reports[node, shard_of_group(group, shards[node])]
                report.groups.append((group, sizes[group], node == leader))
        if self.seconds < self.busy_seconds + 5:
            reports[min(self.up), 0].uses.append(_PIPELINE)
        return Figures(reports, shards)
