"""Names snapshot directories, and cleans them up at startup.

:

    <root>/<group:020d>/<index:016x>/            published: files and, written last, the manifest
    <root>/<group:020d>/<index:016x>-<n>.taking     unfinished; also .importing
    <root>/<group:020d>/<index:016x>-<n>.receiving  received in part; the manifest is written first
    <root>/<group:020d>/<index:016x>-<n>.damaged    damaged, renamed to make space for a valid one
    <root>/<group:020d>/<index:016x>-<n>.removing   retired, being removed
    <root>/<group:020d>-<n>.removing                all snapshots of a group, being removed

Loading removes unfinished and retired snapshots. It keeps one snapshot of each group that was
received in part: the newest with a whole manifest, since its sender may continue the transfer. A
published snapshot that is not whole is damaged: it is reported and stays. Other names are left
alone.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from rafter_storage.data_directory import is_directory, remove_tree
from rafter_storage.errors import Damage, DataDirectoryError, SnapshotCorrupted, StorageError
from rafter_storage.file_system import FileSystem
from rafter_storage.privacy import make_private
from rafter_storage.snapshot_files import read_manifest
from rafter_storage.snapshot_manifest import Manifest
from rafter_storage.snapshot_reader import SnapshotInfo

_GROUP_NAME = re.compile(r"([0-9]{20})")
_GROUP_REMOVING = re.compile(r"([0-9]{20})-([0-9]{1,18})\.removing")
_INDEX_NAME = re.compile(r"([0-9a-f]{16})")
_TEMPORARY_NAME = re.compile(
    r"([0-9a-f]{16})-([0-9]{1,18})\.(taking|receiving|importing|damaged|removing)"
)


class DamagedSnapshot(NamedTuple):
    """A published snapshot that is damaged."""

    group: int
    index: int  # type: ignore[assignment]  # shadows tuple.index on purpose
    path: Path
    damage: Damage


class PartialSnapshot(NamedTuple):
    """A snapshot that an earlier process received in part, with its whole manifest."""

    path: Path
    manifest: Manifest


class LoadedGroup(NamedTuple):
    """The snapshots of a group on disk. `last_number` is the highest `n` in temporary names."""

    group: int
    snapshots: list[SnapshotInfo]
    damaged: list[DamagedSnapshot]
    partial: PartialSnapshot | None
    last_number: int


def group_directory(root: Path, group: int) -> Path:
    """Return the directory of a group's snapshots."""
    return root / f"{group:020d}"


def published_name(index: int) -> str:
    """Return the name of a published snapshot."""
    return f"{index:016x}"


def temporary_name(index: int, number: int, ending: str) -> str:
    """Return the name of an unfinished, damaged or retired snapshot of this index."""
    return f"{index:016x}-{number}.{ending}"


def removing_group(root: Path, group: int, number: int) -> Path:
    """Return the new name for a group's directory that is being removed."""
    return root / f"{group:020d}-{number}.removing"


def group_and_index_of(path: Path) -> tuple[int, int] | None:
    """Return (group, index) from the path of a published snapshot, None for other paths."""
    group = _GROUP_NAME.fullmatch(path.parent.name)
    index = _INDEX_NAME.fullmatch(path.name)
    return None if group is None or index is None else (int(group[1]), int(index[1], 16))


def is_unfinished(path: Path) -> bool:
    """Return whether a directory name denotes an unfinished snapshot."""
    name = _TEMPORARY_NAME.fullmatch(path.name)
    return name is not None and name[3] in {"taking", "receiving", "importing"}


def load_groups(
    files: FileSystem, root: Path, wanted: frozenset[int] | None, names: list[str] | None = None
) -> Iterator[LoadedGroup]:
    """Yield the snapshots of the groups `wanted`, or of all groups, and remove unfinished ones.

    Only the `names` in `root` are considered, if given. Manifests are verified; of the other files
    only the sizes are checked. Raises `DataDirectoryError` for links and for files of another user,
    `OSError` and `StorageError` if the disk cannot be used.
    """
    for name in files.names(root) if names is None else names:
        match = _GROUP_NAME.fullmatch(name)
        removing = _GROUP_REMOVING.fullmatch(name)
        if match is not None and (wanted is None or int(name) in wanted):
            yield _load_group(files, int(name), root / name)
        elif removing is not None and (wanted is None or int(removing[1]) in wanted):
            _remove(files, root / name)


def _load_group(files: FileSystem, group: int, path: Path) -> LoadedGroup:
    _make_private_directory(files, path)
    snapshots = []
    damaged = []
    displaced = []
    received = []
    last_number = 0
    for name in files.names(path):
        temporary = _TEMPORARY_NAME.fullmatch(name)
        if temporary is not None:
            last_number = max(last_number, int(temporary[2]))
            if temporary[3] == "damaged":
                displaced.append((int(temporary[1], 16), path / name))
            elif temporary[3] == "receiving":
                received.append((int(temporary[1], 16), int(temporary[2]), path / name))
            else:
                _remove(files, path / name)
        elif _INDEX_NAME.fullmatch(name) is not None:
            loaded = _load_snapshot(files, group, int(name, 16), path / name)
            if isinstance(loaded, SnapshotInfo):
                snapshots.append(loaded)
            else:
                damaged.append(loaded)
    for index, moved in displaced:
        if snapshots and snapshots[-1].index >= index:
            _remove(files, moved)
        else:
            damage = Damage(moved, 0, "it was damaged, and no replacement arrived")
            damaged.append(DamagedSnapshot(group, index, moved, damage))
    partial = _choose_partial(files, group, snapshots[-1].index if snapshots else 0, received)
    return LoadedGroup(group, snapshots, damaged, partial, last_number)


def _choose_partial(
    files: FileSystem, group: int, newest_index: int, received: list[tuple[int, int, Path]]
) -> PartialSnapshot | None:
    """Return the newest partial snapshot whose transfer can continue, and remove the others.

    It must have a whole manifest, and be newer than the newest snapshot. `received` has (index,
    number, path) of each.
    """
    chosen = None
    for index, _, path in sorted(received, reverse=True):
        partial = None
        if chosen is None and index > newest_index:
            partial = chosen = _load_partial(files, group, index, path)
        if partial is None:
            _remove(files, path)
    return chosen


def _load_partial(files: FileSystem, group: int, index: int, path: Path) -> PartialSnapshot | None:
    """Return a snapshot that was received in part, None without a whole manifest."""
    if not is_directory(files, path):
        return None
    try:
        return PartialSnapshot(path, read_manifest(files, path, group, index, with_files=False))
    except SnapshotCorrupted:
        return None


def _load_snapshot(
    files: FileSystem, group: int, index: int, path: Path
) -> SnapshotInfo | DamagedSnapshot:
    _make_private_directory(files, path)
    for name in files.names(path):
        make_private(files, path / name)
    try:
        return SnapshotInfo(path, read_manifest(files, path, group, index))
    except SnapshotCorrupted as error:
        return DamagedSnapshot(group, index, path, error.damage)


class SnapshotRemoval:
    """Snapshots that have left the store and are still on disk. `run` removes them.

    `run` may be called on any thread, but not on the event loop. Without it, the next start removes
    the snapshots.
    """

    def __init__(self, files: FileSystem, parent: Path, paths: list[Path]) -> None:
        self.paths = paths
        self._files = files
        self._parent = parent

    def run(self) -> None:
        """Remove the snapshots; durable on return.

        Raises `StorageError`: then the next start removes the rest.
        """
        if not self.paths:
            return
        try:
            # Makes the new names durable. Without that, a crash could bring back the old names,
            # with a part of the files.
            self._files.sync_directory(self._parent)
            for path in self.paths:
                _remove(self._files, path)
        except OSError as error:
            raise StorageError(f"cannot remove snapshots in {self._parent}: {error}") from error


def _make_private_directory(files: FileSystem, path: Path) -> None:
    make_private(files, path)
    if not is_directory(files, path):
        raise DataDirectoryError(f"{path} is not a directory")


def _remove(files: FileSystem, path: Path) -> None:
    """Remove a directory, a file or a link. Links are not followed."""
    if is_directory(files, path):
        remove_tree(files, path)
    else:
        files.unlink(path)
