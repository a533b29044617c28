"""Keeps an archive of a cluster up to date, one log chunk after the other.

All its state is in the archive, so it may be killed at any time.

A full copy is taken in this order: snapshots, a barrier, the short logs between them, and only then
the snapshots' data. So it yields a restore point however long it takes to download.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from hashlib import sha256
from typing import Final, NamedTuple

import msgspec

from rafter_core.sessions.batch import PayloadError, is_chunked, unpack_commands, unpack_payload
from rafter_kv.client.connection import RafterError, Unavailable
from rafter_kv.data.machine.steps import DECIDE, FINISH, FORGET, step_of
from rafter_kv.tools.archive.archive_check import open_restore_point
from rafter_kv.tools.archive.archive_file import (
    ArchiveReader,
    ArchiveWriter,
    ChunkHeader,
    CopyHeader,
    GroupEnd,
    Position,
    read_entries,
)
from rafter_kv.tools.archive.archive_folder import ArchiveFolder, chunk_name, copy_name
from rafter_kv.tools.archive.archive_owner import ForeignArchive, is_other_cluster
from rafter_kv.tools.archive.archive_source import (
    ArchiveSource,
    ClusterView,
    LogGone,
    Mark,
    Snapshot,
    SnapshotGone,
)
from rafter_kv.tools.backup.blocks import BackupError
from rafter_kv.version import RAFTER_VERSION

_BATCH_FIELDS: Final = 4
"""The number of fields per batch in an entry."""
_MARK: Final = b"RAFTER.MARK"
_TRIES: Final = 4
"""Attempts to read a snapshot or log that is removed meanwhile."""
_MARKS_MAX: Final = 16
"""How often, for one log chunk, a barrier may reach groups that have no copy yet."""


class Written(NamedTuple):
    """A log chunk that was written."""

    moment_ms: int
    size_bytes: int


class Archiver:
    """Writes to one archive. Methods raise RafterError, OSError and ForeignArchive."""

    def __init__(
        self,
        source: ArchiveSource,
        folder: ArchiveFolder,
        *,
        copy_milliseconds: int,
        tell: Callable[[str], None],
        keep_log: Callable[[dict[int, int]], None] = lambda _: None,
        takes_over: bool = False,
        omits_users: bool = False,
    ) -> None:
        """Resume at the end of the archive, and take full copies at the given interval.

        `tell` receives messages for the operator. `keep_log` asks the nodes to keep each group's
        entries after an index, before snapshots are taken. With `takes_over`, it starts a new
        history instead, whoever wrote the earlier files.
        """
        self.damage = ""
        """Why the newest restore point could not be restored when the archiver began, if so."""
        self.restorable_ms = 0
        """The time until which the last step has archived all changes."""
        self._keep_log = keep_log
        self._source = source
        self._folder = folder
        self._copy_milliseconds = copy_milliseconds
        self._tell = tell
        self._history = ""
        self._nodes: list[str] = []
        # By group, where the archived log ends.
        self._positions: dict[int, Position] = {}
        # By group, the position of a copy that no log chunk follows yet.
        self._copied: dict[int, Position] = {}
        # The time of the full copy in use, and the snapshots that this step will add to it.
        self._copies_ms = folder.newest_copies_ms
        self._pending: dict[int, Snapshot] = {}
        # By group, up to where the log has nothing that changes keys.
        self._quiet: dict[int, int] = {}
        self._has_more = False
        self._must_copy = takes_over
        self._checked_files = 0
        self._last_mark = b""
        self._users_digest = b""
        self._settings: dict[str, str] | None = None
        self._omits_users = omits_users
        if not takes_over:
            self._take_up()

    @property
    def positions(self) -> dict[int, int]:
        """By group, the index after which the archive needs the entries."""
        return {group: position.index for group, position in self._starts.items()}

    def step(self, *, is_last: bool = False) -> Written | None:
        """Write the next log chunk; return None if nothing has changed since the last.

        Changes of the last tenths of a second may be left to the next step, if there is one.
        """
        try:
            for _ in range(_TRIES):
                try:
                    return self._try_step(is_last)
                except LogGone as gone:
                    self._jump(gone)
                    reason = "the cluster compacts its logs faster than they are read"
                except SnapshotGone as gone:
                    self._pending, reason = {}, str(gone)
            raise Unavailable(reason)
        except PayloadError as error:
            raise RafterError(
                f"rafter-cli {RAFTER_VERSION} cannot read the cluster's log: {error}"
            ) from error
        finally:
            self._pending = {}
            self._source.leave_snapshots()

    def _try_step(self, is_last: bool) -> Written | None:
        now_ms = self._source.now_ms()
        view = self._source.look()
        self._follow(view)
        self._plan_copies(view)
        if (
            self._is_quiet(view, is_last)
            and self._read_users()[1] == self._users_digest
            and self._source.settings == self._settings
        ):
            self.restorable_ms = now_ms
            return None
        written = self._write_chunk(self._mark(view))
        self.restorable_ms = written.moment_ms
        return written

    # Where the archive ends -------------------------------------------------------------------

    def _take_up(self) -> None:
        """Find where the newest files end. If they cannot be restored, start new full copies."""
        folder = self._folder
        try:
            if folder.chunks:
                self._take_chunk(folder.newest_chunk_ms)
        except BackupError as error:
            self.damage = str(error)
            self._copy_again(self.damage)
            return
        try:
            for name in folder.copies[self._copies_ms].values() if self._is_copying else ():
                self._take_copy(name)
        except BackupError as error:
            self._copy_again(str(error))

    def _copy_again(self, reason: str) -> None:
        self._tell(f"{reason}; starting a new full copy")
        self._must_copy = True

    def _take_chunk(self, moment_ms: int) -> None:
        """Resume after a log chunk. Raises BackupError unless all files that it needs are there."""
        folder = self._folder
        with folder.reading(folder.chunks[moment_ms]) as file:
            reader = ArchiveReader(file, ChunkHeader)
            self._read_through(reader)
        header = reader.header
        self._history, self._nodes, self._last_mark = header.history, header.nodes, header.mark
        self._users_digest, self._settings = header.users_digest, header.settings
        self._take_ends(reader.ends)
        if not reader.basis:
            with open_restore_point(folder, moment_ms):
                pass
        elif reader.basis != folder.basis(header.copies_ms, reader.ends, moment_ms):
            raise BackupError("files that the newest restore point needs are missing or changed")
        self.check_copy()

    def check_copy(self, files_max: int | None = None) -> None:
        """Raise BackupError if the full copy in use cannot be opened, as in cold storage.

        With `files_max`, only so many of its files are opened, and the next call continues.
        """
        folder = self._folder
        for copies_ms in folder.copies_before(folder.newest_chunk_ms)[:1]:
            names = sorted(folder.copies[copies_ms].values())
            for _ in names[:files_max]:
                self._checked_files += 1
                with folder.reading(names[self._checked_files % len(names)]) as file:
                    if ArchiveReader(file, CopyHeader).header.history != self._history:
                        raise BackupError("it belongs to another cluster")

    def _take_copy(self, name: str) -> None:
        with self._folder.reading(name) as file:
            reader = ArchiveReader(file, CopyHeader)
            self._read_through(reader)
        header = reader.header
        if header.history != self._history:
            self._positions = {}
        self._history, self._nodes = header.history, header.nodes
        self._copied[header.group] = header.position

    def _read_through(self, reader: ArchiveReader[CopyHeader] | ArchiveReader[ChunkHeader]) -> None:
        for section in reader.sections():
            for _ in section.parts:
                self._source.show_life()  # the download may outlast a lease

    def _take_ends(self, ends: dict[int, GroupEnd]) -> None:
        """Resume after a log chunk."""
        self._positions = {group: end.position for group, end in ends.items()}
        self._copied, self._quiet = {}, {}
        self._has_more = any(end.has_more for end in ends.values())

    @property
    def _is_copying(self) -> bool:
        """Whether no log chunk follows the newest copies, of which some may be missing."""
        return self._copies_ms > self._folder.newest_chunk_ms

    def _follow(self, view: ClusterView) -> None:
        """Track the nodes of the cluster, which are replaced over time."""
        if is_other_cluster(self._nodes, view.nodes):
            raise ForeignArchive
        self._nodes = view.nodes or self._nodes
        self._history = self._history or secrets.token_hex(8)

    @property
    def _starts(self) -> dict[int, Position]:
        """By group, where the next log chunk begins."""
        pending = {group: snapshot.position for group, snapshot in self._pending.items()}
        return self._copied | pending | self._positions

    def _jump(self, gone: LogGone) -> None:
        """Request new copies. If no log chunk follows the newest, replace only those without log.

        All groups skip to them, since no restore point can be restored from copies before the gap.
        """
        has_gap, self._positions = gone.group in self._positions, {}
        if not self._is_copying:
            self._tell(f"{gone}: starting a new full copy")
            self._must_copy = True
            return
        owners = self._source.look().owners
        for group, since in self._starts.items():
            is_gone = group == gone.group and not has_gap
            if is_gone or (group in owners and not self._source.has_log(group, since)):
                self._copied.pop(group, None)
                self._pending.pop(group, None)

    # Full copies ------------------------------------------------------------------------------

    def _plan_copies(self, view: ClusterView) -> None:
        """Start or resume the full copy that is due."""
        now_ms = self._source.now_ms()
        is_due = not self._is_copying and now_ms >= self._copies_ms + self._copy_milliseconds
        requested_ms = max(self._folder.requests, default=0)
        if self._must_copy or not self._copies_ms or is_due or requested_ms > self._copies_ms:
            self._copies_ms = max(now_ms, self._folder.last_ms + 1, requested_ms)
            self._copied, self._pending, self._must_copy = {}, {}, False
        if self._is_copying:
            self._add_snapshots(view, view.owners)

    def _has_copy(self, group: int) -> bool:
        stored = self._copied if self._is_copying else self._folder.copies[self._copies_ms]
        return group in stored or group in self._pending

    def _add_snapshots(self, view: ClusterView, groups: Iterable[int]) -> None:
        """Have snapshots taken of the given groups that are missing from the full copy."""
        # With all that is archived, so that nothing before these copies is needed.
        least = {
            group: max(
                self._positions.get(group, Position(1, 0)).index,
                view.groups[group].commit if group in view.groups else 0,
            )
            for group in groups
            if not self._has_copy(group)
        }
        if least:
            self._keep_log(least | self.positions)
        for group, index in least.items():
            self._source.request_snapshot(group, index)
        for group, index in least.items():
            self._pending[group] = self._source.snapshot(group, index)

    def _write_copies(self, groups: int) -> None:
        for group, (position, chunks) in [*self._pending.items()]:
            moment_ms = self._copies_ms
            header = CopyHeader(
                moment_ms,
                self._history,
                self._nodes,
                group,
                position,
                RAFTER_VERSION,
                groups=groups,
            )
            name = copy_name(moment_ms, group)
            if name in self._folder.sizes:  # it has lost its log; a fenced write replaces nothing
                self._folder.store.remove(name)
            with self._folder.store.write(name) as file:
                writer = ArchiveWriter(file, header)
                writer.begin(group, position)
                with _overlapped(writer.add) as add:
                    for chunk in chunks:
                        add(chunk)
                writer.finish({})
            self._folder.add(name, writer.size_bytes)
            self._copied[group] = self._pending.pop(group).position

    # Log chunks -------------------------------------------------------------------------------

    def _mark(self, view: ClusterView) -> Mark:
        """Return a barrier in groups that all have a copy or snapshot from before it."""
        for _ in range(_MARKS_MAX):
            mark = self._source.mark(len(view.owners))
            copied = {*filter(self._has_copy, mark.indexes)}
            if not copied <= self._starts.keys():
                self._must_copy = True  # a group has slots again, after a gap in its archived log
            elif len(copied) == len(mark.indexes):
                return mark
            view = self._look_again()
            self._plan_copies(view)
            self._add_snapshots(view, mark.indexes)
        raise Unavailable("slots move to new groups faster than these are copied")

    def _look_again(self) -> ClusterView:
        view = self._source.look()
        if is_other_cluster(self._nodes, view.nodes):
            raise Unavailable("another cluster has replaced the one that was being archived")
        return view

    def _is_quiet(self, view: ClusterView, is_last: bool) -> bool:
        """Return whether no key has changed since the last log chunk. Wakes no group."""
        if self._copied or self._pending or self._has_more:
            return False
        if self._positions.keys() != {*view.owners}:
            return False
        for group, since in self._positions.items():
            found = view.groups[group]
            if found.commit <= max(since.index, self._quiet.get(group, 0)) and not is_last:
                continue
            data, end = self._source.first_entries(group, since)
            if end < found.commit or any(
                _changes_keys(payload) for _, payload in read_entries(since, [data])
            ):
                return False
            self._quiet[group] = end
        return True

    def _read_users(self) -> tuple[list[bytes] | None, bytes]:
        """Return the users of the cluster, and their digest."""
        users = None if self._omits_users else self._source.users()
        return users, b"" if users is None else sha256(b"\n".join(users)).digest()

    def _write_chunk(self, mark: Mark) -> Written:
        folder = self._folder
        moment_ms = max(mark.moment_ms, folder.last_ms + 1, self._copies_ms + 1)
        users, digest = self._read_users()
        header = ChunkHeader(
            moment_ms,
            self._history,
            self._nodes,
            mark.name,
            len(mark.indexes),
            RAFTER_VERSION,
            settings=self._source.settings,
            users_digest=digest,
            users=users if self._is_copying or digest != self._users_digest else None,
            previous=self._last_mark,
            copies_ms=self._copies_ms,
        )
        ends: dict[int, GroupEnd] = {}
        name = chunk_name(moment_ms)
        with folder.store.write(name) as file:
            writer = ArchiveWriter(file, header)
            starts = self._starts
            for group, last in mark.indexes.items():
                since = starts[group]
                writer.begin(group, since)
                with _overlapped(writer.add) as add:
                    ends[group] = _write_all(self._source.entries(group, since, last), add)
            self._write_copies(len(mark.indexes))
            self._look_again()  # requests are retried, and may have outlasted the cluster
            writer.finish(ends, folder.basis(self._copies_ms, ends, moment_ms))
        folder.add(name, writer.size_bytes)
        for granted_ms in [each for each in folder.requests if each <= self._copies_ms]:
            with suppress(OSError):  # it has no effect any more
                folder.store.remove(folder.requests.pop(granted_ms))
        self._last_mark = mark.name
        self._users_digest, self._settings = digest, header.settings
        self._take_ends(ends)
        return Written(moment_ms, writer.size_bytes)


def _changes_keys(payload: bytes) -> bool:
    """Return whether an entry does more than end transactions or advance the time."""
    if not payload:
        return False
    items = unpack_payload(payload).items
    return is_chunked(items) or any(
        step_of(unpack_commands(blob))[0] != FORGET
        for blob in items[_BATCH_FIELDS - 1 :: _BATCH_FIELDS]
    )


@contextmanager
def _overlapped(add: Callable[[bytes], None]) -> Iterator[Callable[[bytes], None]]:
    """Run `add` on a thread, one chunk at a time, while the caller fetches the next chunk.

    A busy node takes about as long to answer as a chunk takes to compress.
    """
    with ThreadPoolExecutor(1, thread_name_prefix="archive-write") as thread:
        adding = thread.submit(lambda: None)

        def submit(chunk: bytes) -> None:
            nonlocal adding
            adding.result()
            adding = thread.submit(add, chunk)

        yield submit
        adding.result()


def _write_all(chunks: Generator[bytes, None, GroupEnd], add: Callable[[bytes], None]) -> GroupEnd:
    """Write the entries up to a barrier, and return where they end."""
    last = b""
    while True:
        try:
            last = next(chunks)
        except StopIteration as stop:
            end: GroupEnd = stop.value
            return msgspec.structs.replace(end, has_more=_has_others(last))
        add(last)


def _has_others(chunk: bytes) -> bool:
    """Return whether the barrier's entry may also hold later commands."""
    *_, (_, payload) = read_entries(Position(0, 0), [chunk])
    items = unpack_payload(payload).items
    if is_chunked(items):
        return True
    commands = unpack_commands(items[_BATCH_FIELDS - 1])
    is_last = step_of(commands)[0] in (DECIDE, FINISH) or commands[-1][0] == _MARK
    return len(items) > _BATCH_FIELDS or not is_last
