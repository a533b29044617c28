"""Fetches and parses the reply to RAFTER.STATUS."""

from __future__ import annotations

from typing import NamedTuple

from rafter_kv.client.client import Client
from rafter_kv.client.connection import ServerError, Unavailable
from rafter_kv.terminal.output import cell_text

Record = dict[str, object]


class ClusterStatus(NamedTuple):
    """The state of a cluster as one node sees it."""

    nodes: list[Record]
    shards: list[Record]
    groups: list[Record]
    others: Record
    """Top-level fields that this version does not know."""

    def groups_without_leader(self) -> list[Record]:
        """Return the groups that cannot serve now, as far as the answering node knows."""
        return [group for group in self.groups if not group.get("leader")]


class NodeRemoved(Unavailable):
    """The node has been permanently removed from the cluster."""

    def __init__(self, node: object) -> None:
        super().__init__(f"node {node} was removed from the cluster: ask another, and stop it")
        self.node = node


def fetch_status(client: Client) -> ClusterStatus:
    """Query the cluster. Raises ServerError for a malformed reply, and NodeRemoved."""
    status = parse_status(client.call(b"RAFTER.STATUS"))
    for row in status.nodes:
        if cell_text(row.get("stage")) == "removed":
            if client.drop_endpoint():
                return fetch_status(client)
            raise NodeRemoved(row.get("id"))
    return status


def parse_status(reply: object) -> ClusterStatus:
    """Read a RESP3 reply, or a RESP2 one, whose maps are flat arrays."""
    top = record_of(reply)
    nodes, shards, groups = (records_of(top.pop(key, [])) for key in ("nodes", "shards", "groups"))
    for group in groups:
        group["replicas"] = records_of(group.get("replicas", []))
    return ClusterStatus(nodes, shards, groups, top)


def records_of(value: object, command: str = "RAFTER.STATUS") -> list[Record]:
    """Read an array of maps in the reply to a command. Raises ServerError."""
    if not isinstance(value, list):
        raise ServerError(f"ERR unexpected reply to {command}: expected an array of maps")
    return [record_of(item, command) for item in value]


def record_of(value: object, command: str = "RAFTER.STATUS") -> Record:
    """Read a map in the reply to a command. Raises ServerError."""
    if isinstance(value, list) and len(value) % 2 == 0:
        value = dict(zip(map(cell_text, value[::2]), value[1::2], strict=True))
    if not isinstance(value, dict):
        raise ServerError(f"ERR unexpected reply to {command}: expected a map")
    return {cell_text(key): item for key, item in value.items()}


def number_of(value: object) -> int:
    """Return a field that should be a number; 0 if it is none."""
    return value if isinstance(value, int) else 0


def members_of(group: Record) -> list[int]:
    """Return the nodes that should have a replica of a group."""
    members = group.get("members")
    return [number_of(each) for each in members] if isinstance(members, list) else []
