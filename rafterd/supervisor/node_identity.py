"""The identity that a configuration asks for, and how it differs from that of a data directory.

The first start on a data directory fixes `node.id` and `[cluster]`. The package rafter_storage
compares identities, but does not know the configuration: this module names the keys.
"""

from __future__ import annotations

import json

import msgspec

from rafter_storage.identity import Identity, OtherIdentityError
from rafterd.config.schema import Config

_KEYS = {
    "node_id": "node.id",
    "cluster_name": "cluster.name",
    "groups": "cluster.groups",
    "replication": "cluster.replication",
}


def identity_from_config(config: Config) -> Identity:
    """Return the identity that the data directory must have. Its random and later parts are 0."""
    cluster = config.cluster
    return Identity(
        cluster_id=config.cluster_id,
        cluster_name=cluster.name,
        node_id=config.node.id,
        incarnation=0,
        groups=cluster.groups,
        replication=cluster.replication,
        shards=0,
        layout=0,
    )


def describe_mismatch(config: Config, error: OtherIdentityError) -> str:
    """Return a line for each key that differs from the data directory, and one with the remedy."""
    found, configured = error.found, error.configured
    if config.cluster.is_automatic and found.groups != configured.groups:
        configured = configured._replace(groups=0)
    place = f"the data in {config.node.data_dir} was created with"
    lines = [
        f"{key} is {json.dumps(new)}, but {place} {json.dumps(old)}"
        for name, key in _KEYS.items()
        if (new := getattr(configured, name)) != (old := getattr(found, name))
    ]
    if not _has_same_nodes(config, found):
        ids = ", ".join(map(str, config.nodes))
        lines.append(f"cluster.initial has the node ids {ids}, but {place} others")
    lines.append(
        "node.id and [cluster] are fixed at first start: restore them, or use another node.data_dir"
    )
    return "\n".join(lines)


def _has_same_nodes(config: Config, found: Identity) -> bool:
    """Whether `cluster.initial` has the node ids of the data directory, which keeps their hash."""
    cluster = msgspec.structs.replace(
        config.cluster, name=found.cluster_name, groups=found.groups, replication=found.replication
    )
    return msgspec.structs.replace(config, cluster=cluster).cluster_id == found.cluster_id
