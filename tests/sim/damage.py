"""Damage that a node finds at once, and the check that all redundancy is back."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from pathlib import Path

from rafter_storage.inspection import SegmentWalk, list_log
from rafter_storage.record import PREFIX_BYTES
from rafterd.cluster_map.layout_changes import placement_of
from rafterd.counters import Counter
from rafterd.multiraft.placement import SYSTEM_GROUP, node_of, shard_of_group
from tests.sim.nodes import SimNode, newest_map


def _log_of(node: SimNode, group: int) -> Path:
    layout, shard = node._identity.layout, shard_of_group(group, node._identity.shards)
    return Path(node._config.node.data_dir, f"shards-{layout:05d}", f"{shard:05d}", "wal")


def flip_record(node: SimNode, group: int) -> None:
    """Damage a record of a group in the newest segment, if one is provably synced."""
    files = node.disk.files
    segment = list_log(files, _log_of(node, group)).segments[-1]
    walk = SegmentWalk(files, segment, None) if segment.header else ()
    records = [(each.offset, each.prefix) for each in walk if each.prefix and not each.fault]
    synced = max((prefix.synced_offset for _, prefix in records), default=0)
    for offset, prefix in reversed(records):
        if prefix.group == group and prefix.length > PREFIX_BYTES and offset < synced:
            files.flip_bit(segment.path, offset + PREFIX_BYTES, 0)
            return


def flip_header(node: SimNode, group: int) -> None:
    segment = list_log(node.disk.files, _log_of(node, group)).segments[-1]
    if segment.header is not None:
        node.disk.files.flip_bit(segment.path, 20, 0)


def truncate_log(node: SimNode, group: int) -> None:
    _truncate(node, list_log(node.disk.files, _log_of(node, group)).segments[-1].path, 4200)


def truncate_snapshots(node: SimNode, group: int) -> None:
    for path in node.disk.files.paths():
        if path.parts[-4:-2] == ("snapshots", f"{group:020d}"):
            _truncate(node, path, 1)


def _truncate(node: SimNode, path: Path, size: int) -> None:
    files = node.disk.files
    descriptor = files.open(path, os.O_RDWR)
    try:
        files.truncate(descriptor, size)
        files.sync_data(descriptor)
    finally:
        files.close(descriptor)


Harm = Callable[[SimNode, int], None]
HARMS: tuple[Harm, ...] = (flip_record, flip_header, truncate_log, truncate_snapshots)
"""For a node that is down, and whose files are all synced."""


def condemn(node: SimNode, group: int) -> None:
    """Have a running replica rebuilt, as the check for divergence does."""
    shard = node.shards.get(shard_of_group(group, node._identity.shards))
    if shard is not None:
        shard.loop.enter(lambda: shard.services.repairs.rebuild(group, "a planted fault"))


def missing_redundancy(nodes: Mapping[int, SimNode]) -> str:
    """Return a replica that does not run or vote as the map says; empty if there is none."""
    state = newest_map(nodes)
    if state is None or not state.groups:
        return "there is no map"
    running = {
        (group, replica.node.node_id): replica.node.membership
        for node in nodes.values()
        for shard in node.shards.values()
        for group, replica in shard.services.engine.replicas.items()
    }
    for group in (SYSTEM_GROUP, *state.groups):
        placement = placement_of(state, group)
        wanted = placement.replicas if group else [*map(placement.replica_on, state.nodes)]
        voters = len(wanted) if group else min(7, len(wanted) - 1 + len(wanted) % 2)
        for replica in wanted:
            members = running.get((group, replica))
            is_whole = members and {*members.nodes} == {*wanted} and len(members.voters) >= voters
            if not (is_whole and placement.is_settled):
                return f"node {node_of(replica)} has {members} of {placement}"
    pending = [each.node for each in nodes.values() if each._shared.total(Counter.REPAIRS_PENDING)]
    return f"nodes {pending} report pending repairs" if pending else ""
