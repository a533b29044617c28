"""Runs an archiver while it has the lease, and stands by while another has it."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Final, NamedTuple, NoReturn

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError, Unavailable
from rafter_kv.tools.archive.archive_folder import (
    ArchiveFolder,
    is_archive_name,
    moment_in,
    request_name,
)
from rafter_kv.tools.archive.archive_lease import ArchiveLease, NotHolder
from rafter_kv.tools.archive.archive_owner import ForeignArchive, check_owner
from rafter_kv.tools.archive.archive_source import ArchiveSource
from rafter_kv.tools.archive.archiver import Archiver, Written
from rafter_kv.tools.archive.retention import remove_unfinished
from rafter_kv.tools.backup.blocks import BackupError
from rafter_kv.tools.backup.file_store import FileStore
from rafter_kv.tools.backup.timestamps import exact_text

_RETRY_SECONDS_MAX: Final = 60.0
_TRIES_PER_LEASE: Final = 10
"""How often an archiver that stands by asks for the lease within its duration."""
_REMOVALS_MIN: Final = 8
"""Pruning gets this far in each step, however slow the storage, so that it outpaces archiving."""
_FILES_PER_STEP: Final = 1000
"""A larger folder is listed less often than at each step. S3 lists this many in a request."""
_UNCHECKED_STEPS_MAX: Final = 30
_COPIES_PER_CHECK: Final = 4
"""The copies of this many groups are opened at each check of the folder, in turns."""


class Schedule(NamedTuple):
    """When an archiver does what."""

    every_seconds: float
    lease_seconds: float
    copy_milliseconds: int
    prune: Callable[[ArchiveFolder, Callable[[], bool]], None]
    """Removes old files, until the function says that the time is up."""
    omits_users: bool = False


class ArchiveService:
    """A failure to archive gives up the lease, so that one with better luck can take over."""

    def __init__(
        self, client: Client, lease: ArchiveLease, schedule: Schedule, tell: Callable[[str], None]
    ) -> None:
        self.newest_ms = 0
        """The newest restore point, after a step."""
        self._client = client
        self._lease = lease
        self._schedule = schedule
        self._tell = tell
        self._prune_warning = ""
        self._term: tuple[ArchiveFolder, Archiver] | None = None
        self._unchecked_steps = 0

    def step(self, *, is_last: bool = False, takes_over: bool = False) -> Written | None:
        """Check the folder, archive what has changed, and prune.

        Raises NotHolder, ForeignArchive unless it `takes_over`, RafterError and OSError.
        """
        lease = self._lease
        try:
            if self._term is None or not self._is_intact(*self._term):
                self._term = self._begin_term(takes_over)
            folder, archiver = self._term
            try:
                written = archiver.step(is_last=is_last)
                lease.renew(archiver.restorable_ms, archiver.positions)
            except (RafterError, OSError):
                # Pruning may be what it takes to continue.
                with suppress(RafterError, OSError):
                    self._prune(folder, is_last)
                raise
            self._prune(folder, is_last)
        except (NotHolder, ForeignArchive, RafterError, OSError) as error:
            self._term = None
            lease.release(_reason(error))
            raise
        self.newest_ms = folder.newest_chunk_ms
        return written

    def run_once(self, *, takes_over: bool = False) -> Written | None:
        """Take one step, after waiting for the lease. Raises as `step`, except NotHolder."""
        lease_seconds = self._schedule.lease_seconds
        end = time.monotonic() + lease_seconds
        while True:
            is_late = time.monotonic() > end
            try:
                return self.step(is_last=True, takes_over=takes_over)
            except NotHolder as error:
                if is_late:
                    raise Unavailable(f"nothing was archived: {error}") from error
            time.sleep(min(0.5, lease_seconds / _TRIES_PER_LEASE))

    def copy_now(self, store: FileStore) -> Written | None:
        """Take a full copy. Raises as `step`; after NotHolder, the holder takes the copy."""
        try:
            self._lease.acquire()
        except NotHolder:
            request_copy(self._client, store)
            raise
        request_copy(self._client, store, self._lease.last_file)
        return self.step(is_last=True)

    def run(self, name: str) -> NoReturn:
        """Take a step at each interval, forever. `name` is the archive in messages."""
        every_seconds = retry_seconds = self._schedule.every_seconds
        told = ""
        while True:
            started, trouble = time.monotonic(), ""
            try:
                self.step()
            except NotHolder as error:
                trouble = f"{name}: {error}; standing by"
                pause_seconds = min(every_seconds, self._schedule.lease_seconds / _TRIES_PER_LEASE)
            except (ForeignArchive, RafterError, OSError) as error:
                trouble = f"{name}: {_reason(error)}; trying again"
                retry_seconds = min(2 * retry_seconds, max(every_seconds, _RETRY_SECONDS_MAX))
                # From now on: after a slow failure, others need time to take the lease.
                started, pause_seconds = time.monotonic(), retry_seconds
            else:
                pause_seconds = retry_seconds = every_seconds
            if trouble != told:
                self._tell(trouble or f"archiving resumed, up to {exact_text(self.newest_ms)}")
                told = trouble
            self._lease.show_life(pause_seconds)
            time.sleep(max(0.0, started + pause_seconds - time.monotonic()))

    def _prune(self, folder: ArchiveFolder, is_last: bool) -> None:
        """Unless this is the last step, take half an interval at most, and only warn of errors."""
        end, turns = time.monotonic() + self._schedule.every_seconds / 2, count()
        try:
            self._schedule.prune(
                folder,
                lambda: not is_last and next(turns) >= _REMOVALS_MIN and time.monotonic() > end,
            )
        except OSError as error:
            if is_last:
                raise
            warning = f"Warning: old restore points cannot be removed: {_reason(error)}"
        else:
            warning = next(
                (f"Warning: {fault}; remove it yourself" for fault in folder.unreadable.values()),
                "",
            )
        if warning and warning != self._prune_warning:
            self._prune_warning = warning
            self._tell(warning)

    def _is_intact(self, folder: ArchiveFolder, archiver: Archiver) -> bool:
        """Return whether the folder is as the archiver left it, if a check is due."""
        self._lease.check_folder()
        self._unchecked_steps += 1
        if self._unchecked_steps < min(len(folder.sizes) / _FILES_PER_STEP, _UNCHECKED_STEPS_MAX):
            return True
        self._unchecked_steps = 0
        self._lease.renew()  # else the files of a successor would look like an intrusion
        if change := folder.look_again():
            self._tell(change)
            return False
        try:
            archiver.check_copy(_COPIES_PER_CHECK)
        except BackupError:
            return False
        return True

    def _begin_term(self, takes_over: bool) -> tuple[ArchiveFolder, Archiver]:
        lease = self._lease
        lease.acquire()
        folder, source = ArchiveFolder(lease.store), ArchiveSource(self._client, lease.show_life)
        if not takes_over:
            check_owner(folder, source.look().nodes, lease.last_file)
        remove_unfinished(lease.store, is_archive_name)
        archiver = Archiver(
            source,
            folder,
            copy_milliseconds=self._schedule.copy_milliseconds,
            tell=self._tell,
            keep_log=lambda positions: lease.renew(positions=positions),
            takes_over=takes_over,
            omits_users=self._schedule.omits_users,
        )
        allowed_ms = moment_in(lease.last_file) or 0
        if archiver.damage or not folder.chunks:
            lease.withdraw(archiver.damage)
        elif ".log" in lease.last_file and allowed_ms > folder.newest_chunk_ms:
            lease.renew(folder.newest_chunk_ms)  # the one that was reported may be lost
        return folder, archiver


def request_copy(client: Client, store: FileStore, last_file: str = "") -> None:
    """Have the archiver that next checks a folder take a full copy. Raises as `step`.

    `last_file` is that of the lease, if the caller has it.
    """
    folder, source = ArchiveFolder(store), ArchiveSource(client)
    check_owner(folder, source.look().nodes, last_file)
    with store.write(request_name(max(source.now_ms(), folder.last_ms + 1))):
        pass


def _reason(error: Exception) -> str:
    return (isinstance(error, OSError) and error.strerror) or str(error)
