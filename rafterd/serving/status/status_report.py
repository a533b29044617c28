"""Builds the status report of a node, and merges all reports into the reply to RAFTER.STATUS.

A report is a list of the fields of `StatusReport` from `version` on. It travels between nodes of
different versions: a later version may add fields at the end of rows, and at the end of the report.
"""

from collections import Counter as Counts
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Protocol

from msgspec import Meta

from rafter_core import NO_NODE
from rafter_core.features import FEATURE_LEVEL
from rafter_core.slices import Incremental
from rafter_kv.replica_placement.quorum_risks import Redundancy, Replicas, fatal_failures
from rafter_kv.replica_placement.room import Space
from rafter_kv.slot_table import SlotTable
from rafter_transport.registry import NodeInfo, Registry
from rafterd import __version__
from rafterd.cluster_map.layout import LayoutRecord, Placement, Stage
from rafterd.cluster_map.places import Places
from rafterd.cluster_map.records import Replacement
from rafterd.cluster_map.room_watch import Usage
from rafterd.cluster_map.sharding import Sharding
from rafterd.config.schema import Config
from rafterd.counters import Counter, GroupCounter, ShardState
from rafterd.multiraft.admin import AdminMessage
from rafterd.multiraft.condition import condition_of
from rafterd.multiraft.counters import Condition, GroupState
from rafterd.multiraft.placement import SYSTEM_GROUP, generation_of, node_of, shard_of_group
from rafterd.multiraft.shared import TERM_BITS, TERM_MASK, SharedState
from rafterd.serving.status.port_watch import ClosedPort
from rafterd.serving.status.usable_replicas import Verdict, judge_group
from rafterd.split_policy.meter import is_cache

_Rows = dict[int, dict[str, int]]

_RATE_FIELDS = ("keyed_per_second", "cross_group_per_second")
_SHARD_FIELDS = (
    "shard", "state", "clients", "commands", "cpu_microseconds", "memory_bytes", "disk_full",
    "map_damaged", "transactions_holding", "waiting_for_keys", *_RATE_FIELDS, "integrity_alarms",
    "closed_port",
)  # fmt: skip
"""The reply lists only data groups, so the state of the map is in the row of its shard."""
_GROUP_FIELDS = (
    "group", "leader", "term", "commit", "applied", "last_index", "keys", "state",
)  # fmt: skip
_ACTIVITY_FIELDS = ("commands", "snapshot_percent", "migration_percent")
_ROW_FIELDS = (
    *_GROUP_FIELDS, "data_bytes", *_ACTIVITY_FIELDS, "applied_earlier", "voters", "more_voters",
    "unheard", "index_percent", "indexes_built", "indexes_failed", "lag_seconds",
)  # fmt: skip
_SHOWN_FIELDS = (*_ACTIVITY_FIELDS, "index_percent", "indexes_failed", "lag_seconds")
_FULL_AT = _SHARD_FIELDS.index("disk_full")
_SPACE_AT = len(_SHARD_FIELDS)
"""Where the row of a shard has the fields of `Space`."""
_LAST_FIELDS = ("busy_percent", "queue_ms", "saturated", "clock_error_ms", "spanning_keys")
_LAST_AT = _SPACE_AT + len(Space._fields)

_LOAD_FIELDS = (b"data_bytes", b"writes_per_second", b"commands_per_second")


STEPS_OF_ROW = 8
"""The cost of examining one group, and of building one field of a row."""


class StatusReport(AdminMessage, tag="status-of"):
    """Answers the status request with this number."""

    number: int
    version: str
    shards: list[Annotated[list[int], Meta(min_length=_LAST_AT)]]
    groups: list[Annotated[list[int], Meta(min_length=len(_ROW_FIELDS))]]
    feature_level: int
    """The highest that the version knows."""
    condition: int
    expiry_seconds: int
    """The Unix time at which the node's first certificate expires."""
    upgrade_held: int
    """1 while the feature level is held, as far as the node knows."""


class MapView(Protocol):
    """The part of `rafterd.shard.map.ShardMap` that the reply shows."""

    @property
    def layout(self) -> LayoutRecord:
        """The layout of the cluster."""

    @property
    def sharding(self) -> Sharding:
        """The slot table and the resharding in progress."""

    def replacements(self) -> Sequence[Replacement]:
        """Return the replacements in progress."""


def local_report(shared: SharedState) -> list[Any]:
    """Return the report of this node."""
    map_shard = shard_of_group(SYSTEM_GROUP, shared.shards)
    is_map_damaged = shared.get_group(SYSTEM_GROUP, GroupCounter.STATE) == GroupState.DAMAGED
    shards = [
        [
            shard,
            shared.get(shard, Counter.STATE),
            shared.get(shard, Counter.CLIENTS),
            shared.get(shard, Counter.COMMANDS_TOTAL),
            shared.get(shard, Counter.CPU_MICROSECONDS_TOTAL),
            shared.get(shard, Counter.MEMORY_BYTES),
            shared.get(shard, Counter.WAL_IS_DISK_FULL),
            int(is_map_damaged and shard == map_shard),
            shared.get(shard, Counter.TRANSACTIONS_HOLDING),
            shared.get(shard, Counter.WAITING_FOR_KEYS),
            shared.get(shard, Counter.KEYED_PER_SECOND),
            shared.get(shard, Counter.CROSS_GROUP_PER_SECOND),
            shared.get(shard, Counter.INTEGRITY_ALARMS),
            shared.get(shard, Counter.CLOSED_PORT),
            shared.get(shard, Counter.MEMORY_DATA_BYTES),
            shared.get(shard, Counter.MEMORY_LIMIT_BYTES),
            shared.get(shard, Counter.DISK_FREE_BYTES),
            shared.get(shard, Counter.EVICTS),
            int(shard == 0 and is_cache(shared)),
            shared.get(shard, Counter.BUSY_PERCENT),
            shared.get(shard, Counter.QUEUE_MS),
            shared.get(shard, Counter.IS_SATURATED),
            shared.get(shard, Counter.CLOCK_ERROR_MS),
            shared.get(shard, Counter.SPANNING_KEYS),
        ]
        for shard in range(shared.shards)
    ]
    # Word by word, since there may be thousands of groups. More may be created meanwhile.
    words = (
        GroupCounter.ROUTE, GroupCounter.COMMIT, GroupCounter.APPLIED, GroupCounter.LAST_INDEX,
        GroupCounter.KEYS, GroupCounter.STATE, GroupCounter.DATA_BYTES, GroupCounter.COMMANDS_TOTAL,
        GroupCounter.SNAPSHOT_PERCENT, GroupCounter.MIGRATION_PERCENT,
        GroupCounter.APPLIED_EARLIER, GroupCounter.VOTERS, GroupCounter.MORE_VOTERS,
        GroupCounter.UNHEARD, GroupCounter.INDEX_PERCENT, GroupCounter.INDEXES_BUILT,
        GroupCounter.INDEXES_FAILED, GroupCounter.LAG_SECONDS,
    )  # fmt: skip
    groups = [
        [group, route >> TERM_BITS, route & TERM_MASK, commit, applied, last, keys, state, *more]
        for group, (route, commit, applied, last, keys, state, *more) in enumerate(
            zip(*map(shared.of_groups, words), strict=False)
        )
        if state
    ]
    condition, state_at = condition_of(shared), _GROUP_FIELDS.index("state")
    for row in groups if condition else ():
        if row[state_at] == GroupState.SERVING:
            row[state_at] = int(GroupState.SICK)
    expiry = min(filter(None, shared.certificate_words().tolist()), default=0)
    held = shared.get(0, Counter.UPGRADE_HELD)
    return [__version__, shards, groups, FEATURE_LEVEL, int(condition), expiry, held]


def replica_rows(reports: Mapping[int, list[Any]]) -> Incremental[dict[int, _Rows]]:
    """Return the fields of each replica, by group and node."""
    replicas: dict[int, _Rows] = {}
    for node, report in reports.items():
        for row in report[2]:
            replicas.setdefault(row[0], {})[node] = dict(zip(_ROW_FIELDS, row, strict=False))
            yield STEPS_OF_ROW
    return replicas


def usage_of(reports: Mapping[int, list[Any]]) -> Incremental[Usage]:
    """Return the space of the nodes, and the size of each group's most complete replica."""
    sizes, holders = {}, {}
    for group, rows in (yield from replica_rows(reports)).items():
        holders[group] = [*rows]
        newest = max(rows.values(), key=lambda row: (row["applied"], row["data_bytes"]))
        counted = [*rows.values()] if newest["index_percent"] else [newest]
        sizes[group] = max(row["data_bytes"] for row in counted)
        yield STEPS_OF_ROW
    return Usage({node: _space(report) for node, report in reports.items()}, sizes, holders)


def _space(report: list[Any] | None) -> Space:
    rows = report[1] if report else []
    shards = [Space(*row[_SPACE_AT:][: len(Space._fields)]) for row in rows] or [Space()]
    return shards[0]._replace(data_bytes=sum(each.data_bytes for each in shards))


def judge_groups(
    redundancy: Redundancy, reports: Mapping[int, list[Any]], rows: Mapping[int, _Rows]
) -> Incremental[list[Verdict]]:
    """Find the usable replicas of each group, from group 0 on."""
    up = {node for node, report in reports.items() if not _sickness(report)}
    full = {node for node, report in reports.items() if any(row[_FULL_AT] for row in report[1])}
    verdicts = []
    for planned in redundancy.voters:
        verdicts.append(judge_group(planned, rows.get(planned.group, {}), up, full))
        yield 4 * STEPS_OF_ROW
    return verdicts


def status_reply(
    config: Config,
    registry: Registry,
    cluster_map: MapView,
    places: Places,
    reports: Mapping[int, list[Any]],
    shared: SharedState,
) -> Incremental[dict[bytes, Any]]:
    """Build the reply to RAFTER.STATUS incrementally: see `rafter_core.slices`.

    A node without a report is listed as unreachable.

    Each node's row has its highest supported feature level; the top level has the cluster's. Group
    loads are this node's view.
    """
    layout = cluster_map.layout.layout()
    sharding = cluster_map.sharding
    table = sharding.slot_table(config.cluster.groups)
    places_of_groups = yield from _count_replicas(places)
    replacing = {item.node: item for item in cluster_map.replacements()}
    nodes, shards, closed = [], [], set()
    for node in registry.nodes():
        report, plan = reports.get(node), layout.plan(node)
        is_removed = shared.is_removed and node == config.node.id
        nodes.append(
            _node_row(registry.node_info(node), report)
            | {
                b"replacing": _progress_text(replacing.get(node)),
                b"zone": plan.zone.encode(),
                b"stage": b"removed" if is_removed else plan.stage.name.lower().encode(),
                b"replicas": places_of_groups[node],
            }
        )
        for row in report[1] if report is not None else ():
            fields = dict(zip(_SHARD_FIELDS, row, strict=False))
            fields.update(zip(_LAST_FIELDS, row[_LAST_AT:], strict=False))
            closed.add(fields.pop("closed_port"))
            shards.append(_shard_row(node, fields))
    voters = shared.system_voters
    redundancy = yield from redundancy_of(registry, cluster_map, places, reports, voters)
    rows = yield from replica_rows(reports)
    verdicts = yield from judge_groups(redundancy, reports, rows)
    fatal_nodes, fatal_zones = yield from _critical(verdicts, places, redundancy.system.healthy)
    return {
        b"nodes": nodes,
        b"shards": shards,
        b"groups": (yield from _group_rows(table, places, rows, verdicts, shared)),
        b"feature_level": shared.feature_level,
        b"upgrade_held": int(any(report[6] for report in reports.values())),
        b"upgrade_held_by": registry.nodes_holding(shared.feature_level),
        b"replication": layout.replication or config.cluster.replication,
        b"system_voters": voters,
        b"system_usable": sorted(verdicts[0].usable.healthy),
        b"closed_ports": _port_rows(registry, closed),
        b"critical_nodes": fatal_nodes,
        b"critical_zones": [*map(str.encode, fatal_zones)],
        b"leader_zones": ",".join(places.leader_zones).encode(),
        b"balanced": int(layout.has_changed_replicas),
        b"last_backup_ms": shared.get(0, Counter.LAST_BACKUP_MS),
        b"last_drill_ms": shared.get(0, Counter.LAST_DRILL_MS),
        b"drill_failed": shared.get(0, Counter.DRILL_FAILED),
        b"slot_table": table.pack(),
        b"sharding": sharding.mode.name.lower().encode(),
        b"resharding": int(sharding.is_running),
        b"resharding_error": sharding.error.encode(),
        **{name: sum(row[name] for row in shards) for name in map(str.encode, _RATE_FIELDS)},
    }


def redundancy_of(
    registry: Registry,
    cluster_map: MapView,
    places: Places,
    reports: Mapping[int, list[Any]],
    system_voters: Sequence[int],
) -> Incremental[Redundancy]:
    """Find the healthy replicas incrementally. Invited nodes are not members yet.

    `system_voters` is empty if the voters of the system group are unknown.
    """
    damaged: dict[int, set[int]] = {}
    for node, report in reports.items():
        for row in report[1]:
            if row[_SHARD_FIELDS.index("map_damaged")]:
                damaged.setdefault(SYSTEM_GROUP, set()).add(node)
        for row in report[2]:
            if row[_GROUP_FIELDS.index("state")] == GroupState.DAMAGED:
                damaged.setdefault(row[0], set()).add(node)
            yield 1
    up = {node for node, report in reports.items() if not _sickness(report)}
    joined = {node for node in registry.nodes() if registry.node_info(node).incarnation}
    groups = []
    for group in range(places.count + 1):
        members = {*reports} | joined if group == SYSTEM_GROUP else {*places.members(group)}
        groups.append(Replicas(group, members, (members & up).difference(damaged.get(group, ()))))
        yield STEPS_OF_ROW
    leaving = {plan.node for plan in cluster_map.layout.plans if plan.stage is not Stage.SERVING}
    voters = voters_of(groups, places.unsettled, cluster_map.replacements())
    if system_voters:
        exact = {*system_voters}
        voters[0] = Replicas(SYSTEM_GROUP, exact, exact & groups[0].healthy, is_exact=True)
    return Redundancy(groups[0], groups[1:], up - leaving, voters)


def _critical(
    verdicts: Sequence[Verdict], places: Places, up: set[int]
) -> Incremental[tuple[list[int], list[str]]]:
    """Return the nodes and zones that a quorum needs. For unreported voters, the map counts."""
    groups = [each.usable for each in verdicts]
    exact = {each.group for each in groups if each.is_exact}
    unknown = [item for item in places.unsettled if item.group not in exact]
    return fatal_failures([*groups, *_before_moves(unknown, up)], places.zones)


def _before_moves(unsettled: Sequence[Placement], up: set[int]) -> list[Replicas]:
    """Return the groups that move with their old nodes, which vote until the new have caught up."""
    found = []
    for item in unsettled:
        if item.leaving and item.group != SYSTEM_GROUP:
            kept = [each for each in item.replicas if generation_of(each) != item.version]
            nodes = {*map(node_of, (*kept, *item.leaving))}
            found.append(Replicas(item.group, nodes, nodes & up))
    return found


def voters_of(
    groups: Sequence[Replicas], unsettled: Sequence[Placement], replacements: Sequence[Replacement]
) -> list[Replicas]:
    """Return the groups with only their voting replicas.

    A replica that is being added or rebuilt has no vote. One that moves keeps its old vote.
    """
    learners = {
        item.group: {node_of(each) for each in item.replicas if generation_of(each) == item.version}
        for item in unsettled
        if not item.leaving
    }
    for replacement in replacements:
        for group in replacement.pending:
            learners.setdefault(group, set()).add(replacement.node)
    return [
        Replicas(group, nodes, healthy & nodes)
        for group, members, healthy, _ in groups
        if (nodes := members.difference(learners.get(group, ())) or members)
    ]


def _count_replicas(places: Places) -> Incremental[Counts[int]]:
    """Count the data groups that are assigned to each node."""
    counts = Counts[int]()
    for group in range(1, places.count + 1):
        counts.update(places.members(group))
        yield STEPS_OF_ROW
    return counts


def _node_row(info: NodeInfo, report: list[Any] | None) -> dict[bytes, Any]:
    client = f"{info.client_host}:{info.client_port}" if info.client_port else ""
    return {
        b"id": info.node,
        b"address": f"{info.host}:{info.base_port}".encode(),
        b"client": client.encode(),
        b"state": b"unreachable" if report is None else b"up",
        b"version": b"" if report is None else report[0].encode(),
        b"shards": info.shards or 0,
        b"incarnation": b"" if info.incarnation is None else b"%016x" % info.incarnation,
        b"feature_level": b"" if report is None else report[3],
        b"sick": b"" if report is None else _sickness(report),
        b"certificate_expiry": 0 if report is None else report[5],
        **{name.encode(): value for name, value in _space(report)._asdict().items()},
    }


def _port_rows(registry: Registry, words: set[int]) -> list[dict[bytes, int]]:
    known = registry.nodes()
    return [
        {b"node": node, b"port": registry.node_info(node).base_port + shard, b"source": source}
        for source, node, shard in map(ClosedPort.unpack, sorted(words))
        if node in known
    ]


def _group_rows(
    table: SlotTable,
    places: Places,
    replicas: Mapping[int, _Rows],
    verdicts: Sequence[Verdict],
    shared: SharedState,
) -> Incremental[list[dict[bytes, Any]]]:
    moving = {item.group for item in places.unsettled}
    rows = []
    slots: dict[int, list[str]] = {}
    counts = Counts[int]()
    for group, first, last in table.ranges:
        counts[group] += last - first + 1
        slots.setdefault(group, []).append(f"{first}-{last}")
        yield STEPS_OF_ROW
    for group in range(1, max(places.count, table.groups[-1]) + 1):
        found = _group_row(places, group, ",".join(slots.get(group, ())), replicas.get(group, {}))
        found[b"moving"] = int(group in moving)
        if group < len(verdicts):
            _, usable, lagging, cut_off, unindexed, keys_only = verdicts[group]
            found[b"unindexed"], found[b"keys_only"] = sorted(unindexed), sorted(keys_only)
            found[b"usable"], found[b"lagging"] = sorted(usable.healthy), sorted(lagging)
            found[b"voters"], found[b"cut_off"] = sorted(usable.members), sorted(cut_off)
        found |= zip(_LOAD_FIELDS, shared.load(group), strict=True)
        # The size in the load is some seconds old, and rounded.
        sizes = [row["data_bytes"] for row in replicas.get(group, {}).values()]
        found[b"data_bytes"] = max(sizes, default=found[b"data_bytes"])
        found[b"slot_count"] = counts[group]
        rows.append(found)
        yield STEPS_OF_ROW * len(found)
    return rows


def _sickness(report: list[Any]) -> bytes:
    """Return "slow" or "stalled"; nothing for a healthy node."""
    return _name(Condition, report[4]) if report[4] else b""


def _progress_text(replacement: Replacement | None) -> bytes:
    """Describe the progress of a replacement; empty if the node is not being replaced."""
    if replacement is None:
        return b""
    groups = ", ".join(map(str, replacement.pending)) or "none"
    return f"{replacement.phase.name.lower()}, groups left: {groups}".encode()


def _shard_row(node: int, fields: dict[str, int]) -> dict[bytes, Any]:
    row: dict[bytes, Any] = {b"node": node}
    for name, value in fields.items():
        if name == "cpu_microseconds":
            row[b"cpu_seconds"] = value / 1_000_000
        else:
            row[name.encode()] = _name(ShardState, value) if name == "state" else value
    return row


def _group_row(
    places: Places, group: int, slots: str, replicas: dict[int, dict[str, int]]
) -> dict[bytes, Any]:
    # Nodes may report different leaders for a moment after an election: the newest term counts.
    leader, term = NO_NODE, 0
    for fields in replicas.values():
        if (fields["term"], fields["leader"]) > (term, leader):
            leader, term = fields["leader"], fields["term"]
    return {
        b"group": group,
        b"slots": slots.encode(),
        b"members": sorted(places.members(group)),
        b"preferred": places.preferred_leader(group),
        b"leader": leader,
        b"term": term,
        b"replicas": [
            {
                b"node": node,
                b"role": b"leader" if node == leader else b"follower",
                b"commit": fields["commit"],
                b"applied": fields["applied"],
                b"last_index": fields["last_index"],
                b"keys": fields["keys"],
                b"state": _name(GroupState, fields["state"]),
                **{name.encode(): fields[name] for name in _SHOWN_FIELDS},
            }
            for node, fields in sorted(replicas.items())
        ],
    }


def _name(kind: type[ShardState | GroupState | Condition], value: int) -> bytes:
    try:
        return kind(value).name.lower().encode()
    except ValueError:
        return b"unknown"
