"""Statistics on a log's writes and contents."""

from __future__ import annotations

from typing import NamedTuple

from rafter_storage.group_state import GroupLogState
from rafter_storage.housekeeping import Housekeeper
from rafter_storage.log_space import LogSpace
from rafter_storage.write_job import WriteJob


class Statistics(NamedTuple):
    """Totals of the jobs completed since `open`, and the log's current size.

    `disk_bytes` counts segments and spares as allocated, `live_bytes` the records that are needed.
    `oldest_group` is a group that needs the oldest segment, None if no group does. `tail_bytes` is
    the memory that the newest entries of all groups take.
    """

    appended_bytes: int
    records: int
    entries: int
    jobs: int
    syncs: int
    sync_seconds: float
    segments: int
    copied_bytes: int
    disk_bytes: int
    live_bytes: int
    oldest_sequence: int
    oldest_group: int | None
    is_disk_full: bool
    tail_bytes: int


class JobCounters:
    """Sums over the complete jobs of a log. Owner thread.

    `entries` and `copied_bytes` are for the owner to add to, record by record.
    """

    __slots__ = (
        "appended_bytes",
        "copied_bytes",
        "entries",
        "jobs",
        "records",
        "sync_seconds",
        "syncs",
    )

    def __init__(self) -> None:
        self.appended_bytes = 0
        self.copied_bytes = 0
        self.entries = 0
        self.jobs = 0
        self.records = 0
        self.sync_seconds = 0.0
        self.syncs = 0

    def add(self, job: WriteJob) -> None:
        """Count a job that is complete."""
        self.jobs += 1
        self.records += len(job.drafts)
        self.appended_bytes += job.end - job.offset
        self.syncs += job.syncs
        self.sync_seconds += job.sync_seconds

    def statistics(
        self, groups: dict[int, GroupLogState], space: LogSpace, keeper: Housekeeper
    ) -> Statistics:
        """Return these totals with the log's current size."""
        oldest_sequence = space.oldest_on_disk
        holders = [
            group
            for group, state in groups.items()
            if state.record_sequence and state.oldest_sequence == oldest_sequence
        ]
        return Statistics(
            appended_bytes=self.appended_bytes,
            records=self.records,
            entries=self.entries,
            jobs=self.jobs,
            syncs=self.syncs,
            sync_seconds=self.sync_seconds,
            segments=len(space),
            copied_bytes=self.copied_bytes,
            disk_bytes=space.allocated_bytes + keeper.disk_bytes,
            live_bytes=space.live_bytes,
            oldest_sequence=oldest_sequence,
            oldest_group=next(iter(holders), None),
            is_disk_full=keeper.is_disk_full,
            tail_bytes=sum([state.recent.size_bytes for state in groups.values()]),
        )
