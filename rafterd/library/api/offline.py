"""Recovery from quorum loss, and import of a backup, on the data directory of a stopped node.

Raft changes its members only by a majority. If that is lost for good, or if a group must begin with
the state of a backup, the log has to be written from outside. Both operations leave this node as
the only member of a group, which adds the other nodes when they open it.

- The *catalog* has a *record* of each group of the node (`catalog/records.py`). Its *identity*
  tells groups with the same number apart, and its *view* is the newest known membership.
- A *layout* is a numbered directory with the logs of all groups. The file `identity` of the data
  directory names the valid one.
- The *source* of a recovered group is the replica that it came from, with the index of its view.

`StoppedNode.recover` keeps the readable part of a group's log, appends entries that remove all
other members, and marks everything as committed. `StoppedNode.begin_group` stores a backup as the
first snapshot of a new group. Both then copy all logs into the next layout.

Invariants:

- The group gets a new identity. So a lost replica that returns cannot talk to it, though it has the
  same number and may have other entries at the same indexes.
- A recovery raises the identity's epoch, so the recovered group prevails over what is left of the
  old one. The exception is a source that the old group had removed: its members then void the
  recovery. So a repeated recovery must keep the source of the first.
- No log is changed in place. The new layout is written, then the catalog, and then `identity`
  switches all logs at once. An interrupted call can be repeated.

Example: group 5 has the members 1, 2 and 3, and the last two are lost. The log of node 1 ends at
index 120 in term 7, and it knows that 118 is committed. `recover_groups(data, lost=[2, 3])` appends
the entries 121 and 122 in term 1007, which remove 2 and 3, and sets the commit index to 122. That
commits 119 and 120 too, since the lost nodes may have acknowledged them to a client. Entries that
only those nodes had are gone.

docs/internals/library.md has the rules by which one of two groups prevails.
"""

from __future__ import annotations

import contextlib
import secrets
import time
from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from rafter_core import HardState, Membership
from rafter_storage.data_directory import IDENTITY_NAME, DataDirectory
from rafter_storage.errors import DataDirectoryError
from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafter_storage.identity import read_identity
from rafter_storage.layout_writer import GroupCopy, LayoutWriter, group_copy
from rafter_storage.runs import begin_run
from rafter_storage.salvage import Salvaged, salvage, snapshot_alone
from rafter_storage.segment import draw_seed
from rafter_storage.shard_count import remove_other_layouts
from rafter_storage.snapshot_files import read_manifest
from rafter_storage.snapshot_reader import SnapshotInfo, SnapshotReader
from rafter_storage.snapshot_store import SnapshotStore
from rafterd.library.api.config import SEGMENT_BYTES, NodeConfig, check_group, initial_members
from rafterd.library.api.session_machine import first_header, split_header
from rafterd.library.api.storage import library_cluster_id, load_catalog, open_storage
from rafterd.library.catalog.records import GroupRecord, Source, View, founded_record
from rafterd.multiraft.placement import nodes_of
from rafterd.multiraft.repair.sole_member import (
    install_layout,
    membership_at_end,
    rewritten,
    without_others,
)
from rafterd.multiraft.snapshot.taker import IMAGE_NAME


class RecoveredGroup(NamedTuple):
    """A node's recovered replica of a group. `abandoned` are the other members."""

    group: int
    last_term: int
    last_index: int
    commit_index: int
    abandoned: tuple[int, ...]
    damage: str


class StoppedNode:
    """The locked data directory of a node. It can be rewritten once."""

    def __init__(
        self, path: Path, stack: contextlib.ExitStack, files: FileSystem, segment_bytes: int
    ) -> None:
        if files.status(path / IDENTITY_NAME) is None:
            raise DataDirectoryError(f"{path} contains no node data")
        real = path.resolve() if path.is_symlink() else path
        self.directory = DataDirectory.acquire(real, files=files)
        stack.callback(self.directory.release)
        self.identity = identity = read_identity(self.directory)
        if identity.cluster_id != library_cluster_id(identity.cluster_name):
            raise DataDirectoryError(f"{path} belongs to a server: use `rafterd recover`")
        remove_other_layouts(self.directory, identity.layout)
        self._target = identity._replace(layout=identity.layout + 1)
        self._writer = LayoutWriter(
            self.directory, self._target, segment_bytes, lambda _: None, draw_seed
        )
        self.log = self._writer.open_log(identity.layout, 0, stack)
        self.snapshots = SnapshotStore(self.directory.snapshots_directory, files=files)
        self.snapshots.open()
        self.catalog = load_catalog(self.directory, identity.node_id, self.log)

    def groups(self) -> list[int]:
        """Return the groups that have a replica here."""
        records = self.catalog.groups.items()
        return sorted(
            n
            for n, each in records
            if not (each.is_deleted or each.is_discarding or each.is_absent)
        )

    def rewrite(self, changed: dict[int, GroupCopy]) -> None:
        """Store the catalog, and switch to a layout in which some groups have new logs.

        Raises DataDirectoryError if the log of another group is damaged, so that it cannot be
        copied.
        """
        copies = {**changed}
        for group in sorted({*self.groups()} - changed.keys()):
            if damage := self.log.damage_of(group):
                raise DataDirectoryError(f"rebuild or recover group {group} as well: {damage}")
            copies[group] = group_copy(self.log, group)
        with install_layout(self.directory, self._target):
            self._writer.write([[*copies.values()]], self.log.statistics().live_bytes)
            self.catalog.store(self.directory)

    def recover(
        self, groups: Collection[int] | None, lost: Collection[int], *, dry_run: bool, force: bool
    ) -> list[RecoveredGroup]:
        """See `recover_groups`."""
        found, changed, present = [], {}, self.groups()
        for group in present if groups is None else sorted({*groups}):
            if group not in present or not self.catalog.groups[group].identity.members:
                raise DataDirectoryError(
                    f"{self.directory.path} has no record of group {group}: open it once with this "
                    "version, which needs no quorum, or name the groups to recover"
                )
            record, kept = self.catalog.groups[group], salvage(self.log, self.snapshots, group)
            members = membership_at_end(kept, record.identity.first_membership)
            # A damaged log may lack the entry that added this replica.
            is_outside = record.replica not in members.nodes and not kept.damages
            is_outdated = is_outside or record.is_removed or record.is_abandoned
            if (is_outdated and groups is None) or (lost and _has_quorum(members, lost)):
                continue
            damage = str(kept.damages[0]) if kept.damages else "it has no data here" * kept.is_empty
            if is_outdated and not kept.is_empty:
                damage = "it has continued without this replica, whose data is old"
            if damage and not (force or dry_run):
                raise DataDirectoryError(f"group {group} can only be recovered by force: {damage}")
            others = tuple(n for n in nodes_of(members.nodes) if n != self.identity.node_id)
            indexes = kept.log.last_index(), kept.hard_state.commit
            found.append(RecoveredGroup(group, kept.last_term, *indexes, others, damage))
            proposals = without_others(members, record.replica)
            changed[group] = rewritten(kept, record.replica, proposals)
            source = _source(record, kept, is_alone=not others)
            self.catalog.groups[group] = _recovered(record, source, indexes[0] + len(proposals))
        if changed and not dry_run:
            self.rewrite(changed)
            begin_run(self.directory.files, self.directory.path, is_recovered=True)
        return found

    def begin_group(
        self, number: int, nodes: tuple[int, ...], index: int, term: int, state: Iterable[bytes]
    ) -> None:
        """Begin a new group with the chunks of a state at a log position."""
        former = self.catalog.groups.get(number)
        if former and not former.is_deleted and (former.is_absent or number in self.log.groups()):
            raise DataDirectoryError(
                f"{self.directory.path} has group {number}: delete it first, or use another number"
            )
        known = (
            () if former is None else (*(each.identity for each in former.earlier), former.identity)
        )
        node, now_ms = self.identity.node_id, int(1000 * time.time())
        record = founded_record(node, nodes, known, now_ms, secrets.randbits)
        record = record.with_deletions(() if former is None else former.deletions)
        record = replace(record, is_imported=True)
        self.snapshots.remove_group(number).run()
        writer = self.snapshots.begin(number, index, term, record.identity.first_membership, index)
        try:
            for chunk in chain([first_header(index, nodes)], state):
                writer.write(IMAGE_NAME, chunk)
            writer.finish()
        except BaseException:
            writer.abort()
            raise
        first = snapshot_alone(self.snapshots.admit(writer), HardState(), [])
        # Until the log exists, the group counts as deleted. A log that a deleted group has left
        # behind, as after an interrupted import, is replaced without being read.
        self.catalog.groups[number] = replace(record, is_deleted=True, is_discarding=True)
        self.rewrite({number: rewritten(first, 0, ())})
        view = View(index, (record.replica,))
        self.catalog.groups[number] = replace(record, is_started=True, view=view)
        self.catalog.store(self.directory)


def _has_quorum(members: Membership, lost: Collection[int]) -> bool:
    """Tell whether a majority is left without the `lost` nodes, in both halves of a joint one."""
    return all(2 * len({*nodes_of(half)} - {*lost}) > len(half) for half in members.halves)


def _source(record: GroupRecord, kept: Salvaged, *, is_alone: bool) -> Source:
    """Return the replica that a recovery starts from, and the index up to which it was a member.

    A node whose view is later than that index, and lacks the replica, knows that the group had
    removed it. That voids the recovery. `is_alone` means that the log has no other members.
    """
    view = record.view
    # `rewrite` stores the catalog first, so an interrupted recovery leaves a view ahead of the log.
    is_unfinished = view and view.voters == (record.replica,) and view.index > kept.log.last_index()
    if record.source is not None and (is_alone or is_unfinished):  # a repeated recovery
        return record.source
    if view and record.is_removed:
        return Source(record.replica, record.identity.epoch, view.index - 1)
    index = view.index if view and view.has(record.replica) else kept.log.last_index()
    return Source(record.replica, record.identity.epoch, index)


def _recovered(record: GroupRecord, source: Source | None, last_index: int) -> GroupRecord:
    """Return the record of a group after its recovery, whose log ends at `last_index`."""
    token, epoch = secrets.randbits(63) or 1, record.identity.epoch + 1
    return replace(
        record,
        identity=replace(record.identity, token=token, epoch=epoch),
        created_ms=int(1000 * time.time()),  # the first of two recoveries prevails
        view=View(last_index, (record.replica,)),
        source=source,
        is_started=True,
        is_removed=False,
        is_abandoned=False,
    )


@contextlib.contextmanager
def stopped_node(
    path: Path, files: FileSystem = REAL_FILE_SYSTEM, segment_bytes: int = SEGMENT_BYTES
) -> Iterator[StoppedNode]:
    """Lock and read a data directory. Raises StorageError."""
    with contextlib.ExitStack() as stack:
        yield StoppedNode(Path(path), stack, files, segment_bytes)


def recover_groups(
    data: Path,
    groups: Collection[int] | None = None,
    *,
    lost: Collection[int] = (),
    dry_run: bool = False,
    force: bool = False,
) -> list[RecoveredGroup]:
    """Make a stopped node the only member of `groups`, after quorum loss.

    By default these are all groups that have no quorum without the `lost` nodes. Unless it is a
    `dry_run`, it raises ValueError if neither is given. The node's whole log becomes committed;
    writes that only other nodes had are lost. A replica that is damaged, empty, or named although
    it was removed needs `force`. Raises `rafter_storage.errors.StorageError`.
    """
    if groups is None and not (lost or dry_run):
        raise ValueError(
            "name the `lost` nodes or the `groups`, so that no healthy group is recovered"
        )
    with stopped_node(data) as node:
        return node.recover(groups, lost, dry_run=dry_run, force=force)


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
    with stopped_node(config.data) as node:
        node.begin_group(number, nodes, manifest.index, manifest.term, read_export(Path(path)))


def read_export(path: Path) -> Iterator[bytes]:
    """Yield the state that `Group.export` has written to `path`, in chunks for `Machine.restore`.

    Every chunk is verified. Raises `rafter_storage.errors.StorageError` if it is not a valid
    export.
    """
    return exported_state(REAL_FILE_SYSTEM, path)


def exported_state(files: FileSystem, path: Path) -> Iterator[bytes]:
    """Like `read_export`, on any file system."""
    with SnapshotReader(files, SnapshotInfo(path, read_manifest(files, path))) as reader:
        _, state = split_header(reader.chunks(IMAGE_NAME))
        yield from state
