"""Archivers of a logged cluster, and what their archives restore."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from rafter_kv.client.client import Client
from rafter_kv.tools.archive.archive_check import ArchiveCheck, open_restore_point
from rafter_kv.tools.archive.archive_folder import ArchiveFolder
from rafter_kv.tools.archive.archive_lease import ArchiveLease
from rafter_kv.tools.archive.archive_service import ArchiveService, Schedule
from rafter_kv.tools.archive.archive_source import ArchiveSource
from rafter_kv.tools.archive.archive_table import ArchiveTable
from rafter_kv.tools.archive.archiver import Archiver
from rafter_kv.tools.backup.file_store import FileStore, LocalFolder
from tests.kv.tools.cli.logged_cluster import LoggedCluster, digests, opened

HOUR_MS = 3_600_000


@contextmanager
def archiving(
    cluster: LoggedCluster,
    directory: Path,
    told: list[str] | None = None,
    *,
    takes_over: bool = False,
    omits_users: bool = False,
) -> Iterator[Archiver]:
    """Begin as a process does that was started anew."""
    with Client([cluster.endpoint]) as client:
        tell = ([] if told is None else told).append
        yield Archiver(
            ArchiveSource(client),
            opened(directory),
            copy_milliseconds=HOUR_MS,
            tell=tell,
            takes_over=takes_over,
            omits_users=omits_users,
        )


def names_of_marks(cluster: LoggedCluster) -> list[bytes]:
    return [*cluster.groups[1].marked]


def restored(directory: Path, to_ms: int | None = None) -> dict[int, int]:
    with open_restore_point(opened(directory), to_ms) as moment:
        return digests([*moment.groups()])


def damage(path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def deny(*_: object) -> None:
    raise OSError(errno.EACCES, "access denied")


class Bench:
    """Archivers on different machines. Leases expire only in `expire`."""

    def __init__(self, cluster: LoggedCluster, client: Client, directory: Path) -> None:
        self.cluster, self.client, self.directory = cluster, client, directory
        self.told: list[str] = []
        self.pruned: list[ArchiveFolder] = []
        self.prune: Callable[[ArchiveFolder, Callable[[], bool]], None] = lambda folder, _: (
            self.pruned.append(folder)
        )
        self._seconds = 0.0
        cluster.archives = ArchiveTable(lambda: self._seconds, lambda: cluster.now_ms / 1000)

    def lease(self, seconds: float = 30, store: FileStore | None = None) -> ArchiveLease:
        return ArchiveLease(
            self.client, Client([self.cluster.endpoint]), store or LocalFolder(str(self.directory)),
            seconds=seconds, age_max_seconds=60, warn=self.told.append,
        )  # fmt: skip

    def archiver(self, lease: ArchiveLease | None = None) -> ArchiveService:
        schedule = Schedule(0, 0.01, HOUR_MS, self.prune)
        return ArchiveService(self.client, lease or self.lease(), schedule, self.told.append)

    def expire(self) -> None:
        self._seconds += 30

    def check(self, points: int) -> None:
        check = ArchiveCheck(opened(self.directory))
        assert [(each.moments, each.is_lost) for each in check.stretches()] == [(points, False)]
        assert restored(self.directory) == self.cluster.expected(names_of_marks(self.cluster)[-1])
