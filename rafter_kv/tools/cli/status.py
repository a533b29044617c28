"""What `rafter-cli status` shows: nodes, shards and groups, from the reply to RAFTER.STATUS.

A node may run another version. Missing fields leave their cells empty, and unknown fields appear in
the JSON output.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from rafter_kv.client.cluster_status import (
    ClusterStatus,
    Record,
    number_of,
    records_of,
)
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_kv.terminal.output import Output, cell_text, size_text
from rafter_kv.tools.cli.health import archive_details, warnings_of
from rafter_kv.tools.cli.quorum import survival_text, unusable_voters

NODE_COLUMNS: Final = ("id", "state", "address", "client", "version", "shards")
SHARD_COLUMNS: Final = (
    "node", "shard", "state", "clients", "commands", "cpu_seconds", "memory_bytes",
)  # fmt: skip
GROUP_COLUMNS: Final = ("group", "slots", "members", "leader", "term")
REPLICA_COLUMNS: Final = ("node", "role", "state", "commit", "applied", "last_index", "keys")
LOAD_COLUMNS: Final = (
    "group", "slot_count", "data_bytes", "commands_per_second", "writes_per_second",
)  # fmt: skip

_HEADINGS: Final = {
    "memory_bytes": "memory", "data_bytes": "size", "slot_count": "slots",
    "commands_per_second": "commands/s", "writes_per_second": "writes/s",
}  # fmt: skip

NO_LEADER_TEXT: Final = "none"

STYLES: Final = {
    "up": "green",
    "serving": "green",
    "unreachable": "bold red",
    "damaged": "bold red",
    "sick": "bold red",
    NO_LEADER_TEXT: "bold red",
}


def write_status(status: ClusterStatus, output: Output) -> None:
    """Print `status` in the format of `output`."""
    if output.format == "json":
        output.json(
            {
                "nodes": status.nodes,
                "shards": status.shards,
                "groups": status.groups,
                **status.others,
            }
        )
        return
    if output.format == "table":
        _write_tables(status, output)
        return
    nodes = [_cells(node, NODE_COLUMNS) for node in status.nodes]
    shards = [_cells(shard, SHARD_COLUMNS) for shard in status.shards]
    groups = [row for group in status.groups for row in _group_rows(group)]
    for kind, rows in (("node", nodes), ("shard", shards), ("group", groups)):
        for row in rows:
            output.line("\t".join((kind, *row)))
    if (level := status.others.get("feature_level")) is not None:
        output.line(f"cluster\t{cell_text(level)}")


def _write_tables(status: ClusterStatus, output: Output) -> None:
    """Print tables that usually fit into 80 columns, and then sentences."""

    def table(title: str, columns: tuple[str, ...], records: list[Record]) -> None:
        rows = [[_readable(column, each.get(column)) for column in columns] for each in records]
        output.table(title, [_HEADINGS.get(column, column) for column in columns], rows, STYLES)

    has_zones = any(node.get("zone") for node in status.nodes)
    table("Nodes", (*NODE_COLUMNS, "zone") if has_zones else NODE_COLUMNS, status.nodes)
    table("Shards", SHARD_COLUMNS, status.shards)
    groups = [each | {"leader": each.get("leader") or NO_LEADER_TEXT} for each in status.groups]
    table("Groups", GROUP_COLUMNS, groups)
    replicas = [
        replica | {"group": group.get("group")}
        for group in groups
        for replica in records_of(group["replicas"])
    ]
    table("Replicas", ("group", *REPLICA_COLUMNS), replicas)
    if loaded := [group for group in groups if group.get("slot_count")]:
        table("Size and load", LOAD_COLUMNS, loaded)
    for text in (
        *_cluster(status),
        *_sharding(status.others),
        *archive_details(status),
        *_held_keys(status),
        *_index_builds(status),
        *_troubles(status),
    ):
        output.paragraph(text)


def _readable(column: str, value: object) -> str:
    is_size = column.endswith("_bytes") and isinstance(value, int)
    return size_text(number_of(value)) if is_size else cell_text(value)


def _cluster(status: ClusterStatus) -> Iterator[str]:
    """Yield lines on the feature level, the redundancy and the zones."""
    fields = status.others
    if fields.get("feature_level") is not None:
        yield f"Feature level of the cluster: {cell_text(fields['feature_level'])}"
    if fields.get("system_voters"):
        yield f"Voters of group 0: {cell_text(fields['system_voters'])}"
    if fields.get("leader_zones"):
        yield f"Leader zones: {cell_text(fields['leader_zones'])}"
    if survival := survival_text(status):
        yield f"The cluster {survival}."
    for warning in warnings_of(status):
        yield f"Warning: {warning}"


def _sharding(fields: Record) -> Iterator[str]:
    """Yield lines on the sharding mode and the share of cross-group commands."""
    if "sharding" not in fields:
        return
    progress = ", slots are moving" if fields.get("resharding") else ""
    yield f"Sharding: {cell_text(fields['sharding'])}{progress}"
    if isinstance(decisions := fields.get("sharding_decisions"), list):
        yield from map(cell_text, decisions)
    keyed = number_of(fields.get("keyed_per_second"))
    share = number_of(fields.get("cross_group_per_second")) / max(1, keyed)
    yield f"Cross-group commands: {share:.0%} of {keyed} commands with keys a second"
    if fields.get("resharding_error"):
        yield f"The last resharding has stopped: {cell_text(fields['resharding_error'])}"


def _held_keys(status: ClusterStatus) -> Iterator[str]:
    """Yield a line for each shard that has keys locked by transactions."""
    for row in status.shards:
        if row.get("transactions_holding"):
            node, shard, holding, waiting = _cells(
                row, ("node", "shard", "transactions_holding", "waiting_for_keys")
            )
            yield (
                f"Node {node}, shard {shard}: transactions holding locks: {holding}; batches "
                f"waiting for locks: {waiting}."
            )


def _index_builds(status: ClusterStatus) -> Iterator[str]:
    """Yield a line for each node that builds search indexes, with its slowest group's progress."""
    building: dict[int, dict[int, int]] = {}
    for group in status.groups:
        for replica in records_of(group["replicas"]):
            if percent := number_of(replica.get("index_percent")):
                groups = building.setdefault(number_of(replica.get("node")), {})
                groups[number_of(group.get("group"))] = percent
    for node, groups in sorted(building.items()):
        percent = min(groups.values())
        yield f"Node {node} is building search indexes in group {listed(groups)}: {percent}%."


def _troubles(status: ClusterStatus) -> Iterator[str]:
    """Yield the problems that need an operator, with advice."""
    if any(row.get("integrity_alarms") for row in status.shards):
        yield (
            "Integrity alarm: replicas differ or are damaged, and have no healthy majority. "
            "Run `rafter-cli check`, and see docs/guides/integrity.md."
        )
    level, older = _next_level(status)
    if older:
        yield (
            f"Commands that need feature level {level} are refused until every node is up and "
            f"supports that level. Upgrade or start: node {', '.join(older)}."
        )
    for node in dict.fromkeys(row.get("node") for row in status.shards if row.get("disk_full")):
        yield f"Node {cell_text(node)}: its disk is full. It refuses writes until space is freed."
    for node, sickness in (_cells(row, ("id", "sick")) for row in status.nodes if row.get("sick")):
        yield f"Node {node} is {sickness}. Check its disk and CPU."
    for number, behind in unusable_voters(status, "lagging").items():
        yield f"Node {number} is catching up in group {listed(behind)}. Stop no other node."
    for number, cut in unusable_voters(status, "cut_off").items():
        yield f"Node {number} is cut off from a voter of group {listed(cut)}. Check the network."
    # Group 0 holds the cluster map, not client data.
    damaged = {cell_text(row.get("node")): ["0"] for row in status.shards if row.get("map_damaged")}
    for group in status.groups:
        for replica in records_of(group["replicas"]):
            if cell_text(replica.get("state")) == "damaged":
                damaged.setdefault(cell_text(replica.get("node")), []).append(
                    cell_text(group.get("group"))
                )
    for node_text, groups in damaged.items():
        yield (
            f"Node {node_text}: its log of group {', '.join(groups)} is damaged. "
            "It is rebuilt automatically if a majority of the group is healthy. If this lasts, see "
            "`repair is blocked` in that node's log; without a majority, use `rafterd recover`."
        )


def _next_level(status: ClusterStatus) -> tuple[int, list[str]]:
    """Return the highest feature level of any node, and the nodes that do not support it.

    There are none if the cluster has that level.
    """
    levels = [number_of(node.get("feature_level")) for node in status.nodes]
    highest = max(levels, default=0)
    if number_of(status.others.get("feature_level", highest)) >= highest:
        return highest, []
    return highest, [
        cell_text(node.get("id"))
        for node, level in zip(status.nodes, levels, strict=True)
        if level < highest or cell_text(node.get("state")) != "up"
    ]


def _group_rows(group: Record) -> list[list[str]]:
    """Return a row per replica, each with the group's fields, so that lines can be searched."""
    shared = _cells({**group, "leader": group.get("leader") or NO_LEADER_TEXT}, GROUP_COLUMNS)
    replicas = records_of(group["replicas"])
    return [shared + _cells(replica, REPLICA_COLUMNS) for replica in replicas or [{}]]


def _cells(record: Record, columns: tuple[str, ...]) -> list[str]:
    return [cell_text(record.get(column)) for column in columns]
