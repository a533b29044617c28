"""`--keep`: removal of old backups and restore points.

A folder may hold files of several clusters, such as a lost one and its empty successor. A file is
removed only if its header proves that it belongs to the cluster that was just backed up.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.archive.archive_folder import ArchiveFolder
from rafter_kv.tools.backup.backup_file import BackupReader
from rafter_kv.tools.backup.blocks import BackupError
from rafter_kv.tools.backup.file_store import FileStore, StoredFile

_DATED_NAME: Final = re.compile(r"rafter-\d{8}T\d{6}Z\.backup")
_UNPRUNED: Final = ".unpruned"
"""An empty file with this suffix marks a complete backup whose command failed to prune."""
_RETRY_MILLISECONDS: Final = 20 * 3_600_000
"""While commands fail, only one backup in this time counts as scheduled."""
_ABANDONED_MILLISECONDS: Final = 20 * 3_600_000
"""A younger unfinished backup may be that of another cluster, and still in progress."""


def dated_name(moment_ms: int) -> str:
    """Return the name of a backup in a folder."""
    return f"rafter-{datetime.fromtimestamp(moment_ms / 1000, UTC):%Y%m%dT%H%M%SZ}.backup"


def dated_backups(store: FileStore) -> dict[int, StoredFile]:
    """Return the backups in a folder by the time in their names, in order. Raises OSError."""
    files = (file for file in store.names() if _DATED_NAME.fullmatch(file.name))
    return {ms: file for file in files if (ms := _moment_of(file.name)) is not None}


def _moment_of(name: str) -> int | None:
    try:
        return round(datetime.strptime(name, "rafter-%Y%m%dT%H%M%S%z.backup").timestamp() * 1000)
    except ValueError:
        return None


def unused_name(store: FileStore, moment_ms: int) -> str:
    """Return the first unused `dated_name` at or after a time."""
    taken: set[str] = set()
    with suppress(OSError):  # pruning reports it, once the backup is safe
        taken.update(file.name for file in store.names())
        taken.update(store.unfinished())
    while dated_name(moment_ms) in taken:
        moment_ms += 1000
    return dated_name(moment_ms)


def remove_unfinished(store: FileStore, is_abandoned: Callable[[str], bool]) -> None:
    """Remove the leftovers of killed processes. A failure is only a warning."""
    try:
        for name in filter(is_abandoned, store.unfinished()):
            with suppress(FileNotFoundError):  # its writer has just ended
                store.remove_unfinished(name)
    except OSError as error:
        complain(f"Warning: unfinished files cannot be removed: {error.strerror}")


def prune_backups(
    store: FileStore, keep: int, written: str, moment_ms: int, nodes: Iterable[str]
) -> bool:
    """Keep `keep` backups of the cluster with these node incarnations, including `written`.

    Returns whether that succeeded; failures are printed. The command is then likely to be
    repeated. Such retries displace no scheduled backup, so up to twice as many may stay.
    """
    abandoned = dated_name(moment_ms - _ABANDONED_MILLISECONDS)
    remove_unfinished(store, lambda name: bool(_DATED_NAME.fullmatch(name)) and name < abandoned)
    if _remove_backups(store, keep, written, {*nodes}):
        return True
    with suppress(OSError), store.write(written + _UNPRUNED):
        pass
    return False


def _remove_backups(store: FileStore, keep: int, written: str, known: set[str]) -> bool:
    try:
        names = {file.name for file in store.names()}
    except OSError as error:
        complain(f"Older backups cannot be listed: {error.strerror}")
        return False
    own, others, is_done = [written], 0, True
    for name in sorted(filter(_DATED_NAME.fullmatch, names - {written}), reverse=True):
        found = _nodes_of(store, name) or []
        if known.isdisjoint(found):
            others += 1
        else:
            known.update(found)  # nodes are replaced over time
            own.append(name)
    scheduled = _without_retries(own[::-1], names)[-keep:]
    for name in (name for name in own[keep:] if name not in scheduled):
        try:
            for each in sorted(names & {name, name + _UNPRUNED}):
                store.remove(each)
        except OSError as error:
            complain(f"{printable(name)} cannot be removed: {error.strerror}")
            is_done = False
    if others:
        complain(f"{others:,} backups of another or an unknown cluster stay until you remove them")
    return is_done


def _without_retries(backups: list[str], names: set[str]) -> list[str]:
    """Return the backups, oldest first, except those that soon followed a failed command."""
    scheduled, due_ms, has_failed = [], 0, False
    for name in backups:
        moment_ms = _moment_of(name) or 0
        if not has_failed or moment_ms >= due_ms:
            scheduled.append(name)
            due_ms = moment_ms + _RETRY_MILLISECONDS
        has_failed = name + _UNPRUNED in names
    return scheduled


def newest_of_clusters(store: FileStore, names: Iterable[str]) -> dict[str, set[str]]:
    """Return the last backup of each cluster, with all the nodes that it has had.

    Pass the names in order: nodes change over time. Unreadable files are left out, and all old
    ones that name no nodes count as one cluster.
    """
    newest: dict[str, set[str]] = {}
    for name in names:
        if (found := _nodes_of(store, name)) is not None:
            nodes = {*found} or {""}
            earlier = [each for each, known in newest.items() if known & nodes]
            newest[name] = nodes.union(*(newest.pop(each) for each in earlier))
    return newest


def exact_moment_ms(store: FileStore, named_ms: int) -> int:
    """Add the milliseconds to the time in a backup's name, if its header can be read."""
    with suppress(OSError, BackupError), store.read(dated_name(named_ms)) as file:
        return max(named_ms, BackupReader(file).header.moment_ms)
    return named_ms


def _nodes_of(store: FileStore, name: str) -> list[str] | None:
    try:
        with store.read(name) as file, suppress(BackupError):
            return BackupReader(file).header.nodes
    except OSError as error:
        complain(f"Warning: {printable(name)} cannot be read: {error.strerror}")
    return None


def prune_archive(
    folder: ArchiveFolder, keep: int, age_ms: int, is_time_up: Callable[[], bool] = lambda: False
) -> None:
    """Remove old restore points of the cluster that was archived last. Raises OSError.

    The newest `keep` full copies that a log chunk follows stay, and so does all that is needed to
    restore any time within `age_ms` before the newest restore point. What is left when
    `is_time_up` is removed by the next call. A file that cannot be removed keeps only its own copy.
    """
    if len(folder.copies) <= keep:
        return
    own = next((each for each in folder.clusters() if folder.newest_copies_ms in each), [])
    points = folder.points()
    used = [each for each in own if points[each]]
    old = [each for each in used if points[each][0] <= folder.newest_chunk_ms - age_ms]
    if len(used) < keep or not old:
        return
    first_ms, errors = min(used[-keep], old[-1]), []
    for copies_ms in reversed(own):
        if copies_ms < first_ms and not is_time_up():
            try:
                folder.remove(copies_ms, is_time_up)
            except OSError as error:
                errors.append(error)
    if errors:
        raise errors[0]
