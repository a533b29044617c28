"""Verifying the data directory of a stopped node: each part, and that the parts fit together.

Files are only read. The lock is released at once, so that a node can start meanwhile.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from rafter_storage.data_directory import (
    IDENTITY_NAME,
    IDENTITY_TEMPORARY_NAME,
    LOCK_NAME,
    WAL_NAME,
    is_directory,
    layout_directory,
    shard_directory,
    snapshots_directory,
)
from rafter_storage.errors import Damage, DataDirectoryError, SnapshotCorrupted, StorageError
from rafter_storage.file_system import FileSystem, opened, read_file
from rafter_storage.identity import IDENTITY_FORMAT, json_checksum
from rafter_storage.inspection import list_log
from rafter_storage.log_verification import LogReport, verify_log
from rafter_storage.privacy import access_fault
from rafter_storage.snapshot_directory import group_and_index_of, group_directory, published_name
from rafter_storage.snapshot_files import read_manifest

_IDENTITY_BYTES_MAX = 64 << 10
_LAYOUT_NAME = re.compile(r"shards-[0-9]{5,9}")
_SHARD_NAME = re.compile(r"[0-9]{5,9}")
_HOLDER_BYTES = 20
# <data_dir>/snapshots/<group>/<index>/<file> is as deep as it gets.
_PARENTS_MAX = 5


class DirectoryKind(NamedTuple):
    """The kind of a directory. At most one field is true."""

    is_node: bool = False
    is_shard: bool = False
    is_log: bool = False


class ShardLog(NamedTuple):
    """The directory of a log. `shard` is None if its shard is not known."""

    shard: int | None
    directory: Path


class NodeReport:
    """The result of verifying a data directory. `damages` includes the damage in the logs."""

    def __init__(self) -> None:
        self.damages: list[Damage] = []
        self.notes: list[str] = []
        self.logs: list[tuple[ShardLog, LogReport]] = []


def kind_of(files: FileSystem, path: Path) -> DirectoryKind:
    """Classify the directory `path`. Raises `DataDirectoryError` if it is not rafter's."""
    try:
        if not is_directory(files, path):
            status = files.status(path)
            reason = "there is no" if status is None else "not a directory:"
            raise DataDirectoryError(f"{reason} {path}")
        names = files.names(path)
    except OSError as error:
        raise DataDirectoryError(f"cannot read {path}: {error}") from error
    if IDENTITY_NAME in names or any(_LAYOUT_NAME.fullmatch(name) for name in names):
        return DirectoryKind(is_node=True)
    if WAL_NAME in names:
        return DirectoryKind(is_shard=True)
    listing = list_log(files, path)
    if listing.segments or path.name == WAL_NAME:
        return DirectoryKind(is_log=True)
    raise DataDirectoryError(f"{path} is not a data, shard or log directory")


def data_directory_above(files: FileSystem, path: Path) -> Path | None:
    """Return the data directory that is or contains `path`, an absolute path; None without one."""
    for candidate in (path, *path.parents)[:_PARENTS_MAX]:
        if _is_there(files, candidate / LOCK_NAME):
            return candidate
    return None


def holder_of(files: FileSystem, data_directory: Path) -> str | None:
    """Return the id of the process that holds a data directory, None if no process does.

    Raises `DataDirectoryError` if the lock cannot be read.
    """
    path = data_directory / LOCK_NAME
    try:
        if files.status(path) is None:
            return None
        with opened(files, path) as descriptor:
            if files.lock(descriptor):
                return None
            holder = files.pread(descriptor, _HOLDER_BYTES, 0).decode("ascii", "replace").strip()
    except OSError as error:
        raise DataDirectoryError(
            f"cannot tell from {path} whether a node is running: {error}"
        ) from error
    return holder or "unknown"


def logs_below(files: FileSystem, path: Path) -> list[ShardLog]:
    """Return the logs in the directory of a node, a shard or a log; of a node, the valid layout.

    Raises `DataDirectoryError` if it is another directory, or if its identity cannot be read.
    """
    kind = kind_of(files, path)
    if kind.is_node:
        layout, shards = _read_identity(files, path / IDENTITY_NAME)
        directories = [shard_directory(path, layout, shard) / WAL_NAME for shard in range(shards)]
        return [
            ShardLog(shard, directory)
            for shard, directory in enumerate(directories)
            if _is_there(files, directory)
        ]
    directory = path / WAL_NAME if kind.is_shard else path
    name = directory.parent.name
    return [ShardLog(int(name) if _SHARD_NAME.fullmatch(name) else None, directory)]


def verify_node(files: FileSystem, path: Path, shard_of: Callable[[int, int], int]) -> NodeReport:
    """Verify a data directory's identity, logs, group placement, snapshots and modes, in order.

    `shard_of(group, shards)` is the shard that owns a group. For snapshots, only the manifests and
    the presence of files are checked. Raises `StorageError` if the disk cannot be read.
    """
    report = NodeReport()
    try:
        _verify_parts(files, path, shard_of, report)
        report.damages += _privacy_faults(files, path)
    except OSError as error:
        raise StorageError(f"cannot read {path}: {error}") from error
    return report


def _verify_parts(
    files: FileSystem, path: Path, shard_of: Callable[[int, int], int], report: NodeReport
) -> None:
    try:
        layout, shards = _read_identity(files, path / IDENTITY_NAME)
    except DataDirectoryError as error:
        reason = f"{error}; without it the valid logs are unknown"
        report.damages.append(Damage(path / IDENTITY_NAME, 0, reason))
        return
    if not layout:
        report.notes.append(f"{path} has no logs yet; the next start creates them")
    present = layout_directory(path, layout)
    for name in files.names(path):
        if _LAYOUT_NAME.fullmatch(name) and path / name != present:
            report.notes.append(f"{path / name} is not used any more; the next start removes it")
    for shard in range(shards):
        directory = shard_directory(path, layout, shard) / WAL_NAME
        if not is_directory(files, directory):
            reason = f"the log of shard {shard} is missing"
            report.damages.append(Damage(directory, 0, reason))
            continue
        log = verify_log(files, directory)
        report.logs.append((ShardLog(shard, directory), log))
        report.damages += log.damages
        report.notes += log.notes
        for group in log.groups:
            if shard_of(group, shards) != shard:
                reason = f"group {group} is here, and belongs to shard {shard_of(group, shards)}"
                report.damages.append(Damage(directory, 0, reason))
    snapshots = _verify_snapshots(files, path, report)
    for _, log in report.logs:
        report.damages += _missing_snapshots(path, log, snapshots)


def _verify_snapshots(files: FileSystem, path: Path, report: NodeReport) -> dict[Path, int | None]:
    """Return the term of each published snapshot by its directory, None for a damaged one."""
    root = snapshots_directory(path)
    if not is_directory(files, root):
        report.damages.append(Damage(root, 0, "the snapshot directory is missing"))
        return {}
    found: dict[Path, int | None] = {}
    for parent in (root / name for name in files.names(root)):
        below = files.names(parent) if is_directory(files, parent) else []
        for directory in (parent / name for name in below):
            group_and_index = group_and_index_of(directory)
            if group_and_index is None:
                report.notes.append(f"{directory} is not a published snapshot")
                continue
            try:
                found[directory] = read_manifest(files, directory, *group_and_index).term
            except SnapshotCorrupted as error:
                found[directory] = None
                report.damages.append(error.damage)
    return found


def _missing_snapshots(
    path: Path, log: LogReport, snapshots: dict[Path, int | None]
) -> Iterator[Damage]:
    """Yield the snapshots that the metadata of a group names, and that are missing or differ."""
    for group, history in log.groups.items():
        index, term = history.metadata.snapshot_index, history.metadata.snapshot_term
        if not index:
            continue
        directory = group_directory(snapshots_directory(path), group) / published_name(index)
        if directory not in snapshots:
            reason = (
                f"the snapshot at {index} of group {group} is missing, but the log refers to it"
            )
            yield Damage(directory, 0, reason)
        elif snapshots[directory] not in (None, term):
            reason = f"the snapshot has term {snapshots[directory]}, the log says {term}"
            yield Damage(directory, 0, reason)


def _privacy_faults(files: FileSystem, path: Path) -> Iterator[Damage]:
    """Yield the files that a start would refuse for their owner or mode.

    Overly permissive modes are not reported, since startup corrects them. An administrator may run
    this, so the expected owner is that of the data directory, or that of the lock if the directory
    is a volume that belongs to root.
    """
    own = files.status(path)
    if own is not None and own.owner == 0:
        own = files.status(path / LOCK_NAME) or own
    assert own is not None, "the directory has been read"
    top = (LOCK_NAME, IDENTITY_NAME, IDENTITY_TEMPORARY_NAME, snapshots_directory(path).name)
    pending = [
        path / name for name in files.names(path) if name in top or _LAYOUT_NAME.fullmatch(name)
    ]
    while pending:
        below = pending.pop(0)
        status = files.status(below)
        if status is None:
            continue
        fault = access_fault(below, status)
        if fault is not None:
            yield Damage(below, 0, f"this {fault}")
        elif status.owner != own.owner:
            reason = f"it belongs to user {status.owner}, the data directory to {own.owner}"
            yield Damage(below, 0, reason)
        if status.is_directory:
            pending += [below / name for name in files.names(below)]


def _read_identity(files: FileSystem, path: Path) -> tuple[int, int]:
    """Return the valid layout and its number of shards, both 0 before there are logs.

    Raises `DataDirectoryError`.
    """
    try:
        data = read_file(files, path, _IDENTITY_BYTES_MAX)
        fields = json.loads(data)
        checksum = fields.pop("checksum")
        layout, shards = fields["layout"], fields["shards"]
        expected = json_checksum(fields)
    except (OSError, ValueError, TypeError, KeyError, AttributeError, RecursionError) as error:
        raise DataDirectoryError(f"the identity cannot be read: {error!r}") from error
    if checksum != expected:
        raise DataDirectoryError("the identity's checksum does not match")
    is_sound = all(type(number) is int and number >= 0 for number in (layout, shards))
    if fields.get("format") != IDENTITY_FORMAT or not is_sound or (not layout) != (not shards):
        raise DataDirectoryError(
            f"the identity has format {fields.get('format')}, layout {layout} and {shards} shards; "
            f"this program reads format {IDENTITY_FORMAT}"
        )
    return layout, shards


def _is_there(files: FileSystem, path: Path) -> bool:
    try:
        return files.status(path) is not None
    except OSError as error:
        raise DataDirectoryError(f"cannot read {path}: {error}") from error
