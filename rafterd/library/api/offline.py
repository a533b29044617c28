"""Recovery from quorum loss, and import of a backup, on the data directory of a stopped node.

Both leave this node as the only member of a group with a new identity, which admits the others
when they open it. New logs are written beside the old ones and take effect together, so an
interrupted call can be repeated.
"""

from __future__ import annotations

import contextlib
import secrets
import time
from collections.abc import Collection, Iterator
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from rafter_storage.data_directory import IDENTITY_NAME, DataDirectory
from rafter_storage.errors import DataDirectoryError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.identity import read_identity
from rafter_storage.layout_writer import GroupCopy, LayoutWriter, group_copy
from rafter_storage.salvage import salvage
from rafter_storage.segment import draw_seed
from rafter_storage.segment_manager import SEGMENT_BYTES
from rafter_storage.shard_count import remove_other_layouts
from rafter_storage.snapshot_files import read_manifest
from rafter_storage.snapshot_store import SnapshotStore
from rafterd.library.api.config import NodeConfig, check_group, initial_members
from rafterd.library.api.export import read_export
from rafterd.library.api.session_machine import first_header
from rafterd.library.api.storage import library_cluster_id, load_catalog, open_storage
from rafterd.library.catalog.records import founded_record
from rafterd.library.placement import nodes_of
from rafterd.library.repair.sole_member import (
    install_layout,
    membership_at_end,
    rewritten,
    without_others,
)
from rafterd.library.snapshot.taker import IMAGE_NAME


class RecoveredGroup(NamedTuple):
    """A node's recovered replica of a group. `abandoned` are the other members."""

    group: int
    last_term: int
    last_index: int
    commit_index: int
    abandoned: tuple[int, ...]
    damage: str


class _StoppedNode:
    def __init__(self, path: Path, stack: contextlib.ExitStack) -> None:
        if not (path / IDENTITY_NAME).exists():
            raise DataDirectoryError(f"{path} contains no node data")
        self.directory = DataDirectory.acquire(path.resolve() if path.is_symlink() else path)
        stack.callback(self.directory.release)
        self.identity = identity = read_identity(self.directory)
        if identity.cluster_id != library_cluster_id(identity.cluster_name):
            raise DataDirectoryError(f"{path} belongs to a server: use `rafterd recover`")
        remove_other_layouts(self.directory, identity.layout)
        self._target = identity._replace(layout=identity.layout + 1)
        self._writer = LayoutWriter(
            self.directory, self._target, SEGMENT_BYTES, lambda _: None, draw_seed
        )
        self.log = self._writer.open_log(identity.layout, 0, stack)
        self.snapshots = SnapshotStore(self.directory.snapshots_directory)
        self.snapshots.open()
        self.catalog = load_catalog(self.directory, identity.node_id, self.log)

    def groups(self) -> list[int]:
        """Return the groups that have a replica here."""
        records = self.catalog.groups.items()
        return sorted(n for n, each in records if not (each.is_deleted or each.is_discarding))

    def rewrite(self, changed: dict[int, GroupCopy]) -> None:
        """Store the catalog, and replace the logs of some groups."""
        copies = {**changed}
        for group in sorted({*self.groups()} - changed.keys()):
            if damage := self.log.damage_of(group):
                raise DataDirectoryError(f"rebuild or recover group {group} as well: {damage}")
            copies[group] = group_copy(self.log, group)
        with install_layout(self.directory, self._target):
            self._writer.write([[*copies.values()]], self.log.statistics().live_bytes)
            self.catalog.store(self.directory)


@contextlib.contextmanager
def _stopped(path: Path) -> Iterator[_StoppedNode]:
    with contextlib.ExitStack() as stack:
        yield _StoppedNode(Path(path), stack)


def recover_groups(
    data: Path, groups: Collection[int] | None = None, *, dry_run: bool = False, force: bool = False
) -> list[RecoveredGroup]:
    """Make a stopped node the only member of `groups`, by default of all, after quorum loss.

    Its whole log becomes committed; writes that only other nodes had are lost. A group that is
    damaged or empty here needs `force`. Raises `rafter_storage.errors.StorageError`.
    """
    found, changed = [], {}
    with _stopped(data) as node:
        present = node.groups()
        for group in present if groups is None else sorted({*groups}):
            if group not in present or not node.catalog.groups[group].identity.members:
                raise DataDirectoryError(
                    f"{data} has no record of group {group}: open it once with this version, which "
                    "needs no quorum, or name the groups to recover"
                )
            record, kept = node.catalog.groups[group], salvage(node.log, node.snapshots, group)
            members = membership_at_end(kept, record.identity.first_membership)
            damage = str(kept.damages[0]) if kept.damages else "it has no data here" * kept.is_empty
            if damage and not (force or dry_run):
                raise DataDirectoryError(f"group {group} can only be recovered by force: {damage}")
            others = tuple(n for n in nodes_of(members.nodes) if n != node.identity.node_id)
            indexes = kept.log.last_index(), kept.hard_state.commit
            found.append(RecoveredGroup(group, kept.last_term, *indexes, others, damage))
            own_id, epoch = record.replica, record.identity.epoch + 1
            changed[group] = rewritten(kept, own_id, without_others(members, own_id))
            identity = replace(record.identity, token=secrets.randbits(63) or 1, epoch=epoch)
            node.catalog.groups[group] = replace(record, identity=identity, is_started=True)
        if changed and not dry_run:
            node.rewrite(changed)
    return found


def import_group(
    config: NodeConfig, number: int, path: Path, *, members: Collection[int] | None = None
) -> None:
    """Begin a new group with the state that `Group.export` has written to `path`.

    Call it once, on one stopped node. The other `members`, by default `config.peers`, get the state
    when they join. Raises `rafter_storage.errors.StorageError`, also if the group exists here.
    """
    check_group(number)
    nodes = initial_members(number, members) or tuple(sorted(config.peers))
    if config.node_id not in nodes:
        raise ValueError(f"node {config.node_id} is not among the members {[*nodes]}")
    manifest = read_manifest(REAL_FILE_SYSTEM, Path(path))
    open_storage(config.host_config(), REAL_FILE_SYSTEM).close()
    with _stopped(config.data) as node:
        former = node.catalog.groups.get(number)
        if number in node.log.groups():
            raise DataDirectoryError(
                f"{config.data} has group {number}: delete it first, or use another number"
            )
        now_ms = int(1000 * time.time())
        record = founded_record(config.node_id, nodes, former, now_ms, secrets.randbits)
        node.snapshots.remove_group(number).run()
        index, first = manifest.index, record.identity.first_membership
        writer = node.snapshots.begin(number, index, manifest.term, first, index)
        try:
            for chunk in chain([first_header(index, nodes)], read_export(Path(path))):
                writer.write(IMAGE_NAME, chunk)
            writer.finish()
        except BaseException:
            writer.abort()
            raise
        node.snapshots.admit(writer)
        # Until the log exists, the group counts as deleted.
        node.catalog.groups[number] = replace(record, is_deleted=True, is_discarding=True)
        node.rewrite({number: rewritten(salvage(node.log, node.snapshots, number), 0, ())})
        node.catalog.groups[number] = replace(record, is_started=True)
        node.catalog.store(node.directory)
