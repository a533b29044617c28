"""Writes a new layout of a stopped node's logs, alongside the current layout.

Every shard gets a log with a first segment, even if it has no groups. Everything is durable before
the caller replaces the identity, which commits the new layout.
"""

import contextlib
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from rafter_core.entries import Entry, HardState, entries_bytes
from rafter_core.membership import Membership
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import DataDirectoryError, StorageError
from rafter_storage.group_metadata import GroupMetadata
from rafter_storage.group_state import FoundedGroup, GroupWrite
from rafter_storage.identity import Identity
from rafter_storage.segment import DORMANT_SEGMENT_BYTES
from rafter_storage.segment_manager import SegmentManager

_JOB_BYTES_MAX = 1 << 20
# If a job does not fit the rest of a segment, that rest stays unused. So jobs are much smaller.
_JOBS_PER_SEGMENT = 8
# Configurations are copied with the metadata. The logs are opened with none.
_NO_MEMBERSHIP = Membership(())
_RECORD_BYTES = 256


class ReshardingProgress(NamedTuple):
    """Progress in writing a layout. The byte counts are estimates."""

    groups_done: int
    groups_total: int
    bytes_done: int
    bytes_total: int


class CopiedLog(Protocol):
    """The entries to write, as `GroupLog` returns them."""

    def first_index(self) -> int:
        """Return the first index that the log holds or, when empty, will hold."""

    def last_index(self) -> int:
        """Return the last index that the log holds; `first_index() - 1` when empty."""

    def entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        """Return the entries [low, high), as many as fit `bytes_max`, but at least one."""


class GroupCopy(NamedTuple):
    """The data of one group to copy into a new layout."""

    group: int
    log: CopiedLog
    hard_state: HardState
    metadata: GroupMetadata


def group_copy(manager: SegmentManager, group: int) -> GroupCopy:
    """Return all that a log has of a group."""
    log = manager.group_log(group, _NO_MEMBERSHIP)
    return GroupCopy(group, log, log.initial_state()[0], manager.metadata(group))


@dataclass(eq=False, repr=False)
class LayoutWriter:
    """Writes the layout that the identity `target` names. Call `check_place`, then `write`.

    `wanted_bytes` is the size of the new layout; 0 until `write` has computed it. `report` is
    called periodically. `draw` generates the seeds of new segments.
    """

    directory: DataDirectory
    target: Identity
    segment_bytes: int
    report: Callable[[ReshardingProgress], None]
    draw: Callable[[], int]

    def __post_init__(self) -> None:
        self._progress = ReshardingProgress(0, 0, 0, 0)
        self.wanted_bytes = 0

    def check_place(self) -> None:
        """Raise `DataDirectoryError` if the layout exists. Raises `OSError`."""
        tree = self.directory.layout_directory(self.target.layout)
        if self.directory.files.status(tree) is not None:
            raise DataDirectoryError(f"{tree} is in the way: remove it, nothing in it is used")

    def write(
        self, shards: list[list[GroupCopy]], live_bytes: int, awaiting: Collection[int] = ()
    ) -> None:
        """Write the groups of each shard, `live_bytes` in all; complete and durable on return.

        Shards without groups get dormant logs, unless they are `awaiting` one.
        Raises `OSError` and `StorageError`. Part of the layout may be there then.
        """
        groups = sum(map(len, shards))
        used = {shard for shard, sources in enumerate(shards) if sources or shard in awaiting}
        self._check_space(live_bytes + _RECORD_BYTES * groups, len(used))
        self._progress = self._progress._replace(groups_total=groups)
        self.directory.make_layout(self.target.layout, self.target.shards)
        for shard, sources in enumerate(shards):
            self._manager(self.target.layout, shard).create(is_dormant=shard not in used)
            if sources:
                self._fill(shard, sources)
                self._verify(shard, sources)

    def open_log(self, layout: int, shard: int, stack: contextlib.ExitStack) -> SegmentManager:
        """Recover the log of a shard, which `stack` closes. Raises `StorageError`."""
        manager = self._manager(layout, shard)
        manager.open()
        stack.callback(_close_quietly, manager)
        return manager

    def _manager(self, layout: int, shard: int) -> SegmentManager:
        """Return a log without entries in memory and without spares, which are not needed here."""
        return SegmentManager(
            self.directory.shard_directory(layout, shard),
            segment_bytes=self.segment_bytes,
            tail_bytes_max=0,
            spares_max=0,
            files=self.directory.files,
            draw=self.draw,
        )

    def _check_space(self, live_bytes: int, used_shards: int) -> None:
        """Raise `DataDirectoryError` if the disk has no space for the copy."""
        dormant_bytes = (self.target.shards - used_shards) * DORMANT_SEGMENT_BYTES
        self.wanted_bytes = live_bytes + used_shards * self.segment_bytes + dormant_bytes
        free_bytes = self.directory.files.free_bytes(self.directory.path)
        self._progress = self._progress._replace(bytes_total=live_bytes)
        if free_bytes < self.wanted_bytes:
            raise DataDirectoryError(
                f"this takes about {self.wanted_bytes} bytes below {self.directory.path}, "
                f"and {free_bytes} are free"
            )

    def _fill(self, shard: int, sources: list[GroupCopy]) -> None:
        """Copy groups to the log of one new shard, durable on return."""
        with contextlib.ExitStack() as stack:
            manager = self.open_log(self.target.layout, shard, stack)
            copier = _Copier(manager, min(_JOB_BYTES_MAX, self.segment_bytes // _JOBS_PER_SEGMENT))
            for number, source in enumerate(sources, self._progress.groups_done + 1):
                for bytes_written in copier.copy(source):
                    self._advance(bytes_written)
                self._progress = self._progress._replace(groups_done=number)
            self._advance(copier.flush())
            manager.close()

    def _verify(self, shard: int, sources: list[GroupCopy]) -> None:
        """Recover a new log as a start does, and check it: the old log will be removed."""
        with contextlib.ExitStack() as stack:
            manager = self.open_log(self.target.layout, shard, stack)
            for source in sources:
                _check_copy(manager, source)
            manager.close()

    def _advance(self, bytes_written: int) -> None:
        bytes_done = self._progress.bytes_done + bytes_written
        self._progress = self._progress._replace(bytes_done=bytes_done)
        self.report(self._progress)


class _Copier:
    """Writes groups to a new log, in jobs of a bounded size. Small groups share a job."""

    def __init__(self, manager: SegmentManager, job_bytes_max: int) -> None:
        self._manager = manager
        self._job_bytes_max = job_bytes_max
        self._founded: list[FoundedGroup] = []
        self._writes: list[GroupWrite] = []
        self._bytes = 0

    def copy(self, source: GroupCopy) -> Iterator[int]:
        """Copy a group, and yield the size of each job. The rest waits for the next job."""
        group, log, hard_state, metadata = source
        # The log refuses a commit index beyond its end, so that is written after the last entries.
        begin = hard_state._replace(commit=metadata.base_index)
        self._founded.append(FoundedGroup(group, metadata, begin))
        self._bytes += _RECORD_BYTES
        if self._bytes >= self._job_bytes_max:
            yield self.flush()
        index, end = log.first_index(), log.last_index() + 1
        while index < end:
            entries = log.entries(index, end, self._job_bytes_max)
            index = entries[-1].index + 1
            self._writes.append(GroupWrite(group, None, entries))
            if index == end:
                self._writes.append(GroupWrite(group, hard_state))
            self._bytes += entries_bytes(entries) + _RECORD_BYTES
            if self._bytes >= self._job_bytes_max:
                yield self.flush()

    def flush(self) -> int:
        """Write and sync all that waits; return its size in bytes."""
        written, self._bytes = self._bytes, 0
        job = self._manager.begin(self._writes, founded=self._founded)
        job.run()
        self._manager.complete(job)
        self._writes, self._founded = [], []
        return written


def _check_copy(manager: SegmentManager, source: GroupCopy) -> None:
    """Check the copy of a group against its old log. Raises `StorageError` if they differ."""
    if manager.damage_of(source.group) is not None:
        raise StorageError(f"the copy is damaged: {manager.damage_of(source.group)}")
    copy = group_copy(manager, source.group)
    for name, found, expected in (
        ("hard state", copy.hard_state, source.hard_state),
        ("metadata", copy.metadata, source.metadata),
        ("first index", copy.log.first_index(), source.log.first_index()),
        ("last index", copy.log.last_index(), source.log.last_index()),
    ):
        if found != expected:
            raise StorageError(
                f"the copy of group {source.group} has the {name} {found}, expected {expected}"
            )


def _close_quietly(manager: SegmentManager) -> None:
    """Close a log whose errors do not matter any more."""
    with contextlib.suppress(OSError, StorageError):
        manager.close()
