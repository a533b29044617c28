"""Damages the log of a stopped node, and waits until the cluster has repaired it by itself."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from rafter_storage.directory_verification import logs_below
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.inspection import SegmentWalk, list_log
from rafter_storage.quarantine import QUARANTINE_NAME, Quarantine
from rafter_storage.record import PREFIX_BYTES
from rafterd.shard.repairs import REPAIRS_MAX
from tests.cluster.kit import Node
from tests.nemesis.cluster import Ground, restart_if_ended
from tests.nemesis.losing import until


@contextlib.contextmanager
def damaging(ground: Ground, node: Node, choice: int, notes: list[str]) -> Iterator[None]:
    """Kill a node and damage a log; on leaving, all its replicas serve again."""
    with ground.one_lost:
        node.kill()
        before = _repaired_groups(node)
        is_harmed = False
        try:
            if all(before.count(group) < REPAIRS_MAX for group in before):
                notes.append(_harm(node.data_directory, choice))
                is_harmed = True
            yield
        finally:
            node.start()
        if is_harmed:
            until(lambda: _is_repaired(node), f"node {node.node} is repaired")
            notes.append(f"{len(_repaired_groups(node)) - len(before)} replicas rebuilt")


def _harm(directory: Path, choice: int) -> str:
    logs = [*logs_below(REAL_FILE_SYSTEM, directory)]
    segment = list_log(REAL_FILE_SYSTEM, logs[choice // 4 % len(logs)].directory).segments[-1]
    walk = SegmentWalk(REAL_FILE_SYSTEM, segment, None)
    records = [(each.offset, each.prefix) for each in walk if each.prefix and not each.fault]
    synced = max((prefix.synced_offset for _, prefix in records), default=0)
    bodies = {
        prefix.group: offset + PREFIX_BYTES
        for offset, prefix in records
        if prefix.last_index and prefix.length > PREFIX_BYTES and offset < synced
    }
    if choice % 4 == 0 or not bodies:
        os.truncate(segment.path, synced // 2)
        return "log truncated"
    group = sorted(bodies)[choice // 8 % len(bodies)]
    with segment.path.open("r+b") as file:
        (byte,) = os.pread(file.fileno(), 1, bodies[group])
        os.pwrite(file.fileno(), bytes([byte ^ 1]), bodies[group])
    return f"bit flipped in group {group}"


def _repaired_groups(node: Node) -> list[int]:
    directory = node.data_directory
    return [
        repair.group
        for shard in directory.glob(f"{QUARANTINE_NAME}/*")
        for repair in Quarantine(directory, int(shard.name), REAL_FILE_SYSTEM).history()
    ]


def _is_repaired(node: Node) -> bool:
    restart_if_ended(node)
    return node.is_ready() and not node.metric("rafter_repairs_pending")
