"""The load reports that shards send to the system group's leader, and their summary."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from rafter_kv.server.front_end.monitoring.key_sampler import SAMPLES_MAX, SLOTS_MAX
from rafter_kv.slots import SLOT_COUNT
from rafterd.multiraft.settings import GROUPS_MAX
from rafterd.split_policy.free_space import FreeSpace

LARGE_SLOTS_MAX: Final = 128
"""The number of slots whose size one report includes."""
REVERSALS_MAX: Final = 7
LINKS_MAX: Final = 128
TIMES_MAX: Final = 32
"""Commands whose latency one report states."""
NOTE_LENGTH_MAX: Final = 400

Place = tuple[int, int]
"""A node and one of its shards."""
_Slot = Annotated[int, Meta(ge=0, lt=SLOT_COUNT)]
_Count = Annotated[int, Meta(ge=0)]
_Amount = Annotated[float, Meta(ge=0, le=1e18)]
_Note = Annotated[str, Meta(max_length=NOTE_LENGTH_MAX)]


class Use(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A sampled operation on some slots, which stands for `load` commands per second."""

    load: Annotated[float, Meta(ge=1e-12, le=1e18)]
    is_write: bool
    slots: Annotated[tuple[_Slot, ...], Meta(min_length=1, max_length=SLOTS_MAX)]
    is_pipeline: bool = False
    """Whether only the order of a pipeline ties the first slot to the others."""


class Link(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A remembered write on `slots`, of which `hub` recurs. The time is that of a `History`."""

    hub: _Slot
    slots: Annotated[tuple[_Slot, ...], Meta(max_length=SLOTS_MAX)]
    seen_seconds: _Amount


class History(msgspec.Struct, frozen=True, array_like=True):
    """What the policy remembers. All shards keep a copy, so it survives a change of leader.

    `reversals` counts how often splits and merges have undone each other in quick succession.
    `failures` counts the decisions before the last that were made for the same table `epoch`.
    """

    epoch: int = -1
    failures: _Count = 0
    reason: Annotated[str, Meta(max_length=32)] = ""
    reversals: Annotated[int, Meta(ge=0, le=REVERSALS_MAX)] = 0
    age_seconds: _Amount = 0.0
    rounds: _Count = 0
    clock_seconds: _Amount = 0.0
    links: Annotated[tuple[Link, ...], Meta(max_length=LINKS_MAX)] = ()
    undone: Annotated[int, Meta(ge=0, le=REVERSALS_MAX)] = 0
    """How many splits in a row were undone. The next waits until the clock has `retry_seconds`."""
    retry_seconds: _Amount = 0.0
    is_periodic: bool = False
    """Whether the load has returned after a merge for low load."""
    moved: _Note = ""
    declined: _Note = ""

    def aged(self, seconds: float) -> History:
        """Return a copy aged by the given time."""
        return msgspec.structs.replace(
            self, age_seconds=self.age_seconds + seconds, clock_seconds=self.clock_seconds + seconds
        )


class Question(msgspec.Struct, frozen=True, array_like=True):
    """Asks a shard for a `Report` with at most `uses_max` samples."""

    uses_max: Annotated[int, Meta(ge=1, le=SAMPLES_MAX)]
    history: History


class Report(msgspec.Struct, frozen=True, array_like=True):
    """The state of one shard and its node. Rates are means since the shard's last report."""

    cpu_cores: _Amount = 0.0
    free_cores: _Amount = 0.0
    uses: Annotated[list[Use], Meta(max_length=SAMPLES_MAX)] = []
    groups: Annotated[list[tuple[int, _Count, bool]], Meta(max_length=GROUPS_MAX)] = []
    """For each replica with slots: its group, its bytes, and whether it leads."""
    large: Annotated[list[tuple[_Slot, _Count]], Meta(max_length=LARGE_SLOTS_MAX)] = []
    below_maxmemory_bytes: int | None = None
    machine: int = 0
    machine_memory_bytes: int | None = None
    disk_bytes: int | None = None
    history: History = History()
    times: Annotated[list[tuple[_Note, _Amount, _Amount]], Meta(max_length=TIMES_MAX)] = []
    """For the most frequent commands: the name, and the calls and summed latency per second."""
    connection_cores: _Amount = 0.0
    """The part of `cpu_cores` for connections that any shard could serve. 0 before version 0.4."""


class Figures:
    """One round of reports. `shards` has the shard count of each node that reported completely."""

    def __init__(self, reports: Mapping[Place, Report], shards: Mapping[int, int]) -> None:
        self.reports = dict(sorted(reports.items()))
        answered = Counter(node for node, _ in reports)
        self.shards = {node: count for node, count in shards.items() if answered[node] == count}
        self.sizes: dict[int, int] = {}
        self.large: dict[int, int] = {}
        self.leaders: dict[int, Place] = {}
        self.replicas: dict[int, list[Place]] = {}
        for place, report in self.reports.items():
            self.large.update(report.large)
            for group, size_bytes, is_leader in report.groups:
                self.replicas.setdefault(group, []).append(place)
                self.sizes.setdefault(group, size_bytes)
                if is_leader:
                    self.leaders[group], self.sizes[group] = place, size_bytes
        by_node = {node: report for (node, _), report in self.reports.items()}
        sharing = Counter(report.machine for report in by_node.values() if report.machine)
        self.rooms = {node: _room(each, sharing[each.machine]) for node, each in by_node.items()}

    def uses(self) -> list[Use]:
        """Return the samples of all shards."""
        return [use for report in self.reports.values() for use in report.uses]

    def cpu(self, place: Place) -> float:
        """Return the share of a core that a shard uses."""
        return self.reports[place].cpu_cores

    def group_cpu(self, place: Place) -> float:
        """Return the part of `cpu` that follows the slots. Only a split can move it."""
        return max(0.0, self.cpu(place) - self.reports[place].connection_cores)


def _room(report: Report, nodes: int) -> FreeSpace:
    """Divide the free space among the nodes of a machine, as each may receive a copy."""
    memory, disk = (
        None if free is None else free // max(1, nodes)
        for free in (report.machine_memory_bytes, report.disk_bytes)
    )
    limits = [free for free in (memory, report.below_maxmemory_bytes) if free is not None]
    return FreeSpace(min(limits, default=None), disk)


def thinned(uses: Sequence[Use], count: int) -> list[Use]:
    """Return at most `count` samples with the same total load, chosen in proportion to load.

    Atomic operations on several slots get up to half of them, however light they are.
    """
    linked = [use for use in uses if len(use.slots) > 1 and not use.is_pipeline]
    others = [use for use in uses if len(use.slots) == 1 or use.is_pipeline]
    if count == 1:
        return _thinned(uses, count)
    kept = _thinned(linked, max(count // 2, count - len(others)))
    return _thinned(others, count - len(kept)) + kept


def _thinned(uses: Sequence[Use], count: int) -> list[Use]:
    if len(uses) <= count:
        return [*uses]
    step = sum(use.load for use in uses) / count
    kept, load = [], step / 2
    # Sorted, so that a periodic workload cannot hide one of its operations.
    for use in sorted(uses, key=lambda use: (len(use.slots), use.slots[0])):
        steps, load = divmod(load + use.load, step)
        if steps:
            kept.append(Use(steps * step, use.is_write, use.slots, use.is_pipeline))
    return kept


def newest(histories: Iterable[History]) -> History:
    """Return the first history that describes the latest decision."""
    return max(histories, key=lambda history: (history.epoch, history.failures, history.rounds))
