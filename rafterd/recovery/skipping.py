"""Skipping one log entry on a stopped node.

All logs are copied to a new layout, with the entry's payload replaced. Replacing the identity makes
the copy valid, so a crash leaves either the old logs or the new ones.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path

from rafter_core.entries import Entry, EntryKind
from rafter_storage.data_directory import IDENTITY_NAME, DataDirectory
from rafter_storage.errors import CorruptionError, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafter_storage.identity import check_identity
from rafter_storage.layout_writer import CopiedLog, GroupCopy, LayoutWriter, group_copy
from rafter_storage.segment import draw_seed
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.shard_count import remove_other_layouts
from rafterd.config.schema import Config
from rafterd.multiraft.placement import shard_of_group
from rafterd.recovery.skipped_entry import CannotSkip, replacement_for
from rafterd.supervisor.node_identity import identity_from_config


class _PatchedLog:
    """A log with one entry replaced. Implements `CopiedLog`."""

    def __init__(self, log: CopiedLog, entry: Entry) -> None:
        self._log = log
        self._entry = entry

    def first_index(self) -> int:
        return self._log.first_index()

    def last_index(self) -> int:
        return self._log.last_index()

    def entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        entries = self._log.entries(low, high, bytes_max)
        return [self._entry if entry.index == self._entry.index else entry for entry in entries]


def skip_entry(
    config: Config,
    path: Path,
    group: int,
    index: int,
    confirm: Callable[[Entry, list[str]], bool],
    files: FileSystem = REAL_FILE_SYSTEM,
) -> bool:
    """Neutralize an entry in the data directory `path`, durably; return whether that was done.

    `confirm` gets the entry and a description of what would be dropped, and decides. Raises
    CannotSkip, `StorageError` (also if the node runs) and `OSError`.
    """
    if files.status(path / IDENTITY_NAME) is None:
        raise CannotSkip(f"{path} is not the data directory of a node: check node.data_dir")
    with contextlib.ExitStack() as stack:
        directory = DataDirectory.acquire(path, files=files)
        stack.callback(directory.release)
        identity = check_identity(directory, identity_from_config(config))
        if identity is None or not identity.shards:
            raise CannotSkip(f"{path} has no logs yet")
        remove_other_layouts(directory, identity.layout)
        target = identity._replace(layout=identity.layout + 1)
        segment_bytes = config.storage.segment_bytes
        writer = LayoutWriter(directory, target, segment_bytes, lambda _: None, draw_seed)
        managers = [writer.open_log(identity.layout, at, stack) for at in range(identity.shards)]
        shards = [_groups_of(manager) for manager in managers]
        groups = shards[shard_of_group(group, identity.shards)]
        if group not in groups:
            raise CannotSkip(f"this node has no replica of group {group}")
        source = groups[group]
        entry = _skippable_entry(source, index)
        payload, dropped = replacement_for(source.log, index)
        if not confirm(entry, dropped):
            return False
        groups[group] = source._replace(
            log=_PatchedLog(source.log, entry._replace(payload=payload))
        )
        live_bytes = sum(manager.statistics().live_bytes for manager in managers)
        writer.check_place()
        try:
            writer.write([[*shard.values()] for shard in shards], live_bytes)
        except (OSError, StorageError):
            remove_other_layouts(directory, identity.layout)
            raise
        target.store(directory)
        remove_other_layouts(directory, target.layout)
    return True


def _groups_of(manager: SegmentManager) -> dict[int, GroupCopy]:
    """Return the groups of a shard. Raises CorruptionError, since a copy would hide damage."""
    if manager.shard_damage is not None:
        raise CorruptionError(manager.shard_damage, None)
    for group, damage in manager.damaged.items():
        raise CorruptionError(damage, group)
    return {group: group_copy(manager, group) for group in manager.groups()}


def _skippable_entry(source: GroupCopy, index: int) -> Entry:
    name, log = f"entry {index} of group {source.group}", source.log
    if index < log.first_index() or index <= source.metadata.snapshot_index:
        raise CannotSkip(f"{name} was applied here and is part of a snapshot: check the index")
    if index > log.last_index():
        raise CannotSkip(f"{name} is not on this node, whose log ends at {log.last_index()}")
    (entry,) = log.entries(index, index + 1, 1)
    if entry.kind is not EntryKind.NORMAL:
        raise CannotSkip(f"{name} is of kind {entry.kind.name}: only commands can be skipped")
    return entry
