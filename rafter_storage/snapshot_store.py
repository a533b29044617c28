"""The snapshots of the groups of a shard: which there are, and which are retained.

`snapshot_directory` describes the files. If a snapshot is damaged, it is reported, and the next
older one is used. It is removed only when there is a valid snapshot of its index or above. A
snapshot that was received in part before a restart is *kept* until its sender continues.
"""

import contextlib
from collections.abc import Iterable
from enum import Enum
from pathlib import Path

from rafter_core.membership import Membership
from rafter_storage.data_directory import is_directory
from rafter_storage.errors import Damage, SnapshotRefused, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafter_storage.privacy import make_private
from rafter_storage.snapshot_directory import (
    DamagedSnapshot,
    PartialSnapshot,
    SnapshotRemoval,
    group_directory,
    load_groups,
    published_name,
    removing_group,
    temporary_name,
)
from rafter_storage.snapshot_manifest import CHUNK_BYTES_MAX, Manifest, manifest_fault
from rafter_storage.snapshot_reader import SnapshotInfo, SnapshotReader, verify_directory
from rafter_storage.snapshot_receiver import SnapshotReceiver
from rafter_storage.snapshot_writer import SnapshotDraft, SnapshotPaths, SnapshotWriter


class SnapshotKind(Enum):
    """Why a snapshot is written. The value is the ending of its temporary directory."""

    TAKING = "taking"
    RECEIVING = "receiving"
    IMPORTING = "importing"


class SnapshotStore:
    """The snapshots of the groups that were opened here.

    Called on the owner thread. No method waits for a sync, except `open`, which is called at the
    start, and `verify` may be called on any thread. The drafts, readers and removals that the store
    returns are for other threads, one thread at a time for each.

    Several processes may use one root, each for its own groups. `retire` keeps the `retained`
    newest valid snapshots of a group, at least 1. New files have chunks of `chunk_bytes`.
    """

    def __init__(
        self,
        root: Path,
        *,
        files: FileSystem = REAL_FILE_SYSTEM,
        retained: int = 2,
        chunk_bytes: int = 256 << 10,
    ) -> None:
        if retained < 1:
            raise ValueError(f"at least one snapshot is retained, not {retained}")
        if not 1 <= chunk_bytes <= CHUNK_BYTES_MAX:
            raise ValueError(f"chunks have 1 to {CHUNK_BYTES_MAX} bytes, not {chunk_bytes}")
        self.root = root
        self.damaged: list[DamagedSnapshot] = []
        self._files = files
        self._retained = retained
        self._chunk_bytes = chunk_bytes
        self._snapshots: dict[int, list[SnapshotInfo]] = {}
        self._drafts: dict[int, list[SnapshotDraft]] = {}
        self._kept: dict[int, PartialSnapshot] = {}
        self._readers: list[SnapshotReader] = []
        self._leftovers: list[str] | None = None
        self._last_number = 0
        self._is_root_durable = False

    def open(self, groups: Iterable[int] | None = None) -> dict[int, list[SnapshotInfo]]:
        """Load the snapshots of `groups`, or of all groups, and return them, oldest first.

        Manifests are verified; of the other files only the sizes are checked. Damaged snapshots are
        in `damaged`. Unfinished snapshots are removed, except for the newest of each group that was
        received in part. May be called again for more groups.

        Raises `DataDirectoryError` for links and for files of another user, `SnapshotRefused` if a
        snapshot of such a group is being written, and `StorageError` if the disk cannot be used.
        """
        wanted = None if groups is None else frozenset(groups)
        for group in sorted(self._drafts if wanted is None else wanted):
            if group in self._drafts and self._live_drafts(group):
                raise SnapshotRefused(f"a snapshot of group {group} is being written")
        try:
            if not is_directory(self._files, self.root):
                self._is_root_durable = False
                with contextlib.suppress(FileExistsError):
                    self._files.make_directory(self.root)
            # Also if it exists: an earlier start may have been killed before its sync.
            if not self._is_root_durable:
                self._files.sync_directory(self.root.parent)
                self._is_root_durable = True
            make_private(self._files, self.root)
            loaded = [*load_groups(self._files, self.root, wanted, self._names(wanted))]
        except OSError as error:
            raise StorageError(f"cannot use the snapshots in {self.root}: {error}") from error
        for found in loaded:
            self._snapshots[found.group] = found.snapshots
            others = [damaged for damaged in self.damaged if damaged.group != found.group]
            self.damaged = [*others, *found.damaged]
            self._kept.pop(found.group, None)
            if found.partial is not None:
                self._kept[found.group] = found.partial
            self._last_number = max(self._last_number, found.last_number)
        return {found.group: [*found.snapshots] for found in loaded}

    # -- reading

    def groups(self) -> list[int]:
        """Return the groups that have a valid snapshot, ascending."""
        return sorted(group for group, snapshots in self._snapshots.items() if snapshots)

    def snapshots(self, group: int) -> list[SnapshotInfo]:
        """Return the valid snapshots of a group, oldest first."""
        return [*self._snapshots.get(group, ())]

    def newest(self, group: int) -> SnapshotInfo | None:
        """Return the newest valid snapshot of a group, None if there is none."""
        snapshots = self._snapshots.get(group)
        return snapshots[-1] if snapshots else None

    def oldest_retained_index(self, group: int) -> int:
        """Return the index of the oldest snapshot that `retire` keeps, 0 if there is none."""
        snapshots = self._snapshots.get(group)
        return snapshots[-self._retained :][0].index if snapshots else 0

    def compactable_index(self, group: int) -> int:
        """Return the index up to which the log may be compacted.

        It is the index of the oldest retained snapshot, so that a start can use that one if newer
        ones are damaged. It is 0 while there are fewer snapshots than `retained`: then a start can
        apply the whole log instead.
        """
        snapshots = self._snapshots.get(group, ())
        return self.oldest_retained_index(group) if len(snapshots) >= self._retained else 0

    def oldest_read_index(self, group: int) -> int | None:
        """Return the index of the oldest snapshot with an open reader, None if there is none.

        A node that receives this snapshot needs the log after it.
        """
        return min(
            (each.info.index for each in self._open_readers() if each.info.group == group),
            default=None,
        )

    def read(self, info: SnapshotInfo) -> SnapshotReader:
        """Return a reader. The snapshot is not removed until the caller closes it."""
        reader = SnapshotReader(self._files, info)
        self._open_readers().append(reader)
        return reader

    def verify(self, info: SnapshotInfo) -> list[Damage]:
        """Verify every byte, and return all damage. Any thread.

        Raises `StorageError` if the disk cannot be read.
        """
        report = verify_directory(self._files, info.path, group=info.group, index=info.index)
        return [*report.faults]

    def mark_damaged(self, info: SnapshotInfo, damage: Damage) -> None:
        """Record that reading a snapshot raised `SnapshotCorrupted`: it is not used any more.

        Nothing changes on disk, so after the next start the snapshot counts as valid until it is
        read. Does nothing if the store does not have the snapshot.
        """
        snapshots = self._snapshots.get(info.group, [])
        if info in snapshots:
            snapshots.remove(info)
            self.damaged.append(DamagedSnapshot(info.group, info.index, info.path, damage))

    # -- adding

    def begin(
        self,
        group: int,
        index: int,
        term: int,
        membership: Membership,
        membership_index: int,
        *,
        kind: SnapshotKind = SnapshotKind.TAKING,
    ) -> SnapshotWriter:
        """Begin a snapshot of the state after the entry at `index`. Writes nothing yet.

        Raises `SnapshotRefused` if the group has a snapshot of this index or above, if one of this
        index is being written, or if the arguments are not valid.
        """
        is_imported = kind is SnapshotKind.IMPORTING
        manifest = Manifest(group, index, term, membership, membership_index, (), is_imported)
        fault = manifest_fault(manifest)
        if fault is not None:
            raise SnapshotRefused(f"this cannot be a snapshot: {fault}")
        newest = self.newest(group)
        if newest is not None and newest.index >= index:
            raise SnapshotRefused(
                f"group {group} has a snapshot of index {newest.index}, so one of index {index} "
                "is obsolete"
            )
        paths = self._paths(group, index, kind)
        writer = SnapshotWriter(self._files, paths, manifest, self._chunk_bytes)
        self._drafts[group].append(writer)
        return writer

    def receive(self, manifest: Manifest) -> SnapshotReceiver | SnapshotInfo:
        """Begin to receive the snapshot that a peer's manifest describes.

        If there is a valid snapshot of the same index and term, returns that one: it has the same
        state. If a part of this very snapshot was kept, the receiver continues it: call `recover`
        first. Raises `SnapshotRefused` as `begin` does.
        """
        group, index = manifest.group, manifest.index
        newest = self.newest(group)
        if newest is not None and newest.index >= index:
            if (newest.index, newest.term) == (index, manifest.term):
                return newest
            raise SnapshotRefused(
                f"group {group} has a snapshot of index {newest.index} and term {newest.term}, so "
                f"one of index {index} and term {manifest.term} is obsolete"
            )
        paths = self._paths(group, index, SnapshotKind.RECEIVING)
        kept = self._kept.get(group)
        is_kept = kept is not None and kept.manifest == manifest
        if is_kept:
            paths = paths._replace(temporary=self._kept.pop(group).path)
        receiver = SnapshotReceiver(self._files, paths, manifest, is_kept=is_kept)
        self._drafts[group].append(receiver)
        return receiver

    def kept(self) -> list[Manifest]:
        """Return the manifests of all kept snapshots, which were received in part; by group."""
        return [self._kept[group].manifest for group in sorted(self._kept)]

    def drop_kept(self, group: int) -> SnapshotRemoval:
        """Drop the kept snapshot of a group, if there is one. Run the removal on another thread.

        Called when the sender offers another snapshot, or does not continue in time.
        """
        kept = self._kept.pop(group, None)
        paths = [] if kept is None else [kept.path]
        return SnapshotRemoval(self._files, group_directory(self.root, group), paths)

    def admit(self, draft: SnapshotDraft) -> SnapshotInfo:
        """Add a finished draft to the snapshots in use. Older ones stay until `retire`.

        Raises `SnapshotRefused` if the draft is not finished, or was admitted before.
        """
        info = draft.info
        drafts = self._drafts.get(draft.manifest.group, [])
        if info is None or draft not in drafts:
            raise SnapshotRefused(
                f"the snapshot in {draft.paths.published} is unfinished or in use"
            )
        drafts.remove(draft)
        if draft.displaced is not None:
            self._displace(info, draft.displaced)
        snapshots = self._snapshots.setdefault(info.group, [])
        snapshots.append(info)
        snapshots.sort(key=lambda snapshot: snapshot.index)
        return info

    # -- removing

    def retire(self, group: int, before: int = 0) -> SnapshotRemoval:
        """Drop all but the `retained` newest snapshots of a group. Run the removal elsewhere.

        Of those `before` an index, none is retained unless it is the newest.
        Also drops damaged and kept snapshots that are not newer than the newest valid one.
        Snapshots with an open reader stay. Call this when the log's metadata names the newest
        snapshot durably. Run the removal on another thread. Raises `StorageError`.
        """
        snapshots = self._snapshots.get(group, [])
        read = {reader.info.path for reader in self._open_readers()}
        retained = min(self._retained, max(1, sum(info.index >= before for info in snapshots)))
        retired = [info for info in snapshots[:-retained] if info.path not in read]
        newest_index = snapshots[-1].index if snapshots else 0
        superseded = [
            damaged
            for damaged in self.damaged
            if damaged.group == group and damaged.index <= newest_index and damaged.path not in read
        ]
        parent = group_directory(self.root, group)
        moved = []
        # One by one, so that after an error the lists still match the disk.
        for info in retired:
            moved.append(self._move_out(info.path, parent, info.index))
            snapshots.remove(info)
        for damaged in superseded:
            moved.append(self._move_out(damaged.path, parent, damaged.index))
            self.damaged.remove(damaged)
        kept = self._kept.get(group)
        if kept is not None and kept.manifest.index <= newest_index:
            moved.append(self._kept.pop(group).path)
        return SnapshotRemoval(self._files, parent, moved)

    def remove_group(self, group: int) -> SnapshotRemoval:
        """Atomically drop all snapshots of a group, including those with an open reader.

        Call this when the removal of the group is durable elsewhere, and again after a crash. Run
        the removal on another thread. Raises `SnapshotRefused` while a snapshot of the group is
        being written, and `StorageError`.
        """
        if self._live_drafts(group):
            raise SnapshotRefused(f"a snapshot of group {group} is being written: abort it first")
        path = group_directory(self.root, group)
        moved = []
        try:
            if self._files.status(path) is not None:
                moved.append(removing_group(self.root, group, self._next_number()))
                self._files.rename(path, moved[0])
        except OSError as error:
            raise StorageError(f"cannot remove {path}: {error}") from error
        self._snapshots.pop(group, None)
        self._drafts.pop(group, None)
        self._kept.pop(group, None)
        self.damaged = [damaged for damaged in self.damaged if damaged.group != group]
        return SnapshotRemoval(self._files, self.root, moved)

    # -- helpers

    def _names(self, wanted: frozenset[int] | None) -> list[str]:
        """Return the names in the root that may belong to `wanted`, without listing it again."""
        files, root = self._files, self.root
        if wanted is None or self._leftovers is None:
            names = files.names(root)
            self._leftovers = [name for name in names if name.endswith(".removing")]
            return names
        self._leftovers = [name for name in self._leftovers if files.status(root / name)]
        paths = [group_directory(root, group) for group in sorted(wanted)]
        return [*self._leftovers, *(path.name for path in paths if files.status(path))]

    def _open_readers(self) -> list[SnapshotReader]:
        self._readers = [reader for reader in self._readers if reader.is_open]
        return self._readers

    def _live_drafts(self, group: int) -> list[SnapshotDraft]:
        """Return the group's drafts that are being written, or finished and not admitted."""
        drafts = self._drafts.setdefault(group, [])
        drafts[:] = [draft for draft in drafts if draft.info is not None or not draft.is_over]
        return drafts

    def _paths(self, group: int, index: int, kind: SnapshotKind) -> SnapshotPaths:
        """Return the paths of a new draft.

        Raises `SnapshotRefused` if a snapshot of this index is being written.
        """
        if any(draft.manifest.index == index for draft in self._live_drafts(group)):
            raise SnapshotRefused(f"a snapshot of group {group}, index {index} is being written")
        parent = group_directory(self.root, group)
        return SnapshotPaths(
            parent / temporary_name(index, self._next_number(), kind.value),
            parent / published_name(index),
            parent / temporary_name(index, self._next_number(), "damaged"),
            (parent, self.root),
        )

    def _next_number(self) -> int:
        self._last_number += 1
        return self._last_number

    def _displace(self, info: SnapshotInfo, displaced: Path) -> None:
        """Record that a damaged snapshot was renamed, since a valid one has taken its name."""
        damage = Damage(info.path, 0, "a valid snapshot replaced it")
        for number, damaged in enumerate(self.damaged):
            if damaged.path == info.path:
                self.damaged[number] = damaged._replace(path=displaced)
                return
        self.damaged.append(DamagedSnapshot(info.group, info.index, displaced, damage))

    def _move_out(self, path: Path, parent: Path, index: int) -> Path:
        """Rename a snapshot that will be removed, and return its new path."""
        target = parent / temporary_name(index, self._next_number(), "removing")
        try:
            self._files.rename(path, target)
        except OSError as error:
            raise StorageError(f"cannot rename {path} to {target}: {error}") from error
        return target
