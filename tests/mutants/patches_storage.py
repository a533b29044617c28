"""Mutants of snapshots and of what is on disk."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script, Sim, has_followers
from tests.mutants.patching import Change
from tests.sim.plans import Plan, quick

POWER = Sim(("power loss", "slow disk"))
SUFFIX_KEPT = "tests/core/test_snapshots.py::test_a_snapshot_of_what_the_log_holds_only_commits_it"
STORE = "tests/storage/test_snapshot_store.py::"
CRASH = "tests/crash/test_enumeration.py::"


def keeps_one_snapshot(plan: Plan) -> bool:
    """Take plans whose groups take many snapshots, and keep one of them alone."""
    settings = plan.settings
    return settings["snapshot.log_entries"] in (10, 50) and settings["snapshot.retained"] == 1


def sends_snapshots(plan: Plan) -> bool:
    """Take plans in which followers that lag are sent snapshots."""
    return keeps_one_snapshot(plan) and has_followers(plan)


SNAPSHOTS = Sim(("power loss", "snapshot storm"), keeps_one_snapshot)
LATE_SNAPSHOTS = Sim(("drop", "reorder", "snapshot storm"), sends_snapshots)

MUTANTS = (
    Mutant(
        "sick-leader-stays",
        "a leader whose disk hangs or is slow keeps leading",
        (
            Change(
                "rafterd.multiraft.leaders.leadership:Leadership._is_unwilling",
                " or self.is_sick()",
                "",
            ),
        ),
        Sim(("slow disk",), change=quick),
    ),
    Mutant(
        "snapshot-name-not-synced",
        "the log is cut before the name of the snapshot is durable",
        (
            Change(
                "rafter_storage.snapshot_writer:SnapshotDraft._publish",
                "for parent in paths.parents:",
                "for parent in ():",
            ),
        ),
        # Removing the older snapshot syncs the name too, so random power losses rarely find it.
        Script((STORE + "test_crash_at_every_operation_loses_no_acknowledged_snapshot",)),
    ),
    Mutant(
        "log-cut-too-far",
        "the log is cut up to the newest snapshot, and an older one cannot be fallen back to",
        (
            Change(
                "rafter_storage.snapshot_store:SnapshotStore.compactable_index",
                "return self.oldest_retained_index(group) if",
                "return snapshots[-1].index if snapshots and",
            ),
        ),
        Script((CRASH + "test_the_log_reaches_back_to_the_oldest_retained_snapshot",)),
    ),
    Mutant(
        "old-snapshot-taken",
        "a late snapshot rolls the group back",
        (
            Change(
                "rafter_core.snapshots:_restore",
                "if snapshot.index <= log.committed:",
                "if snapshot.index <= log.committed and log.restore(snapshot):",
            ),
        ),
        LATE_SNAPSHOTS,
    ),
    Mutant(
        "matching-log-cut",
        "a snapshot of what stands in the log throws the rest of the log away",
        (
            Change(
                "rafter_core.snapshots:_restore",
                "if log.matches(snapshot.term, snapshot.index):",
                "if False:",
            ),
        ),
        Script((SUFFIX_KEPT,)),
    ),
    Mutant(
        "partial-snapshot",
        "the bytes of a snapshot are not durable when it is taken for whole",
        (
            Change(
                "rafter_storage.snapshot_files:ChunkWriter.finish",
                "self._files.sync_data(self._descriptor)",
                "pass",
            ),
        ),
        SNAPSHOTS,
    ),
    Mutant(
        "applied-apart",
        "the applied index of a snapshot is not that of its state: an entry is applied twice",
        (
            Change(
                "rafterd.multiraft.snapshot.sender:log_position",
                "LogPosition(info.index,",
                "LogPosition(info.index - 1,",
            ),
        ),
        SNAPSHOTS,
    ),
    Mutant(
        "log-not-synced",
        "the log is written and not synced",
        (
            Change(
                "rafter_storage.writer:SegmentWriter.sync",
                "self._files.sync_data(self._descriptor)",
                "pass",
            ),
            Change(
                "rafter_storage.writer:SegmentWriter._write_at_once",
                "is_synced=True",
                "is_synced=False",
            ),
        ),
        POWER,
    ),
)
