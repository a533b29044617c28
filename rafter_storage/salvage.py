"""Salvages a group from a stopped node whose log or snapshots may be damaged.

Normally a damaged replica is taken out of service. If the other replicas are lost, its valid prefix
is all that remains.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from rafter_core.entries import Entry, HardState
from rafter_core.membership import Membership
from rafter_storage.errors import CorruptionError, Damage
from rafter_storage.group_log import GroupLog
from rafter_storage.group_metadata import GroupMetadata
from rafter_storage.layout_writer import CopiedLog, GroupCopy
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.snapshot_reader import SnapshotInfo
from rafter_storage.snapshot_store import SnapshotStore

PAGE_BYTES = 1 << 20

_NO_MEMBERSHIP = Membership(())


class EditedLog:
    """The entries of a log up to an index, and new ones after them. Implements `CopiedLog`."""

    def __init__(
        self, log: CopiedLog | None, first_index: int, kept_to: int, added: Sequence[Entry] = ()
    ) -> None:
        """Take the entries from `first_index` to `kept_to` of `log`, which may have more.

        Without them, `kept_to` is `first_index` - 1, and no log is needed.
        """
        self._log = log
        self._first_index = first_index
        self._kept_to = kept_to
        self._added = list(added)

    def first_index(self) -> int:
        """Return the first index that the log holds or, when empty, will hold."""
        return self._first_index

    def last_index(self) -> int:
        """Return the last index that the log holds; `first_index() - 1` when empty."""
        return self._kept_to + len(self._added)

    def entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        """Return the entries [low, high), as many as fit `bytes_max`, but at least one."""
        if low > self._kept_to:
            begin = self._kept_to + 1
            return self._added[low - begin : high - begin]
        assert self._log is not None, "only a log has entries to keep"
        return self._log.entries(low, min(high, self._kept_to + 1), bytes_max)

    def with_entries(self, added: Sequence[Entry]) -> EditedLog:
        """Return a log with these entries appended."""
        return EditedLog(self._log, self._first_index, self._kept_to, [*self._added, *added])


class Salvaged(NamedTuple):
    """The valid part of one group.

    A start would load `snapshot`, if any, and apply `log`. The last entry has the term `last_term`.
    `damages` lists the unusable data that leaves a gap.
    """

    group: int
    log: EditedLog
    hard_state: HardState
    metadata: GroupMetadata
    last_term: int
    snapshot: SnapshotInfo | None
    damages: list[Damage]

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing of the group: no entry and no snapshot."""
        return self.log.last_index() == 0

    def with_entries(self, hard_state: HardState, added: Sequence[Entry]) -> GroupCopy:
        """Return the group for a new layout, with entries appended."""
        return GroupCopy(self.group, self.log.with_entries(added), hard_state, self.metadata)


def salvage(manager: SegmentManager, store: SnapshotStore, group: int) -> Salvaged:
    """Return the newest state of a group that is whole, after reading all that it rests on.

    It is the log, up to the first entry that cannot be read, or a snapshot alone if that is newer:
    one that was received and not installed, or one behind a damaged log. Raises `StorageError` if
    the disk cannot be read.
    """
    found = _newest_whole(manager, store, group)
    if manager.truncation is not None:
        found.damages.append(manager.truncation)
    return found


def _newest_whole(manager: SegmentManager, store: SnapshotStore, group: int) -> Salvaged:
    damages = [] if (damage := manager.damage_of(group)) is None else [damage]
    if damages:
        log, hard_state, metadata, end = None, HardState(), GroupMetadata(), 0
    else:
        log = manager.group_log(group, _NO_MEMBERSHIP)
        hard_state, metadata = log.initial_state()[0], manager.metadata(group)
        end = _readable_end(log, damages)
    for info in reversed(store.snapshots(group)):
        faults = store.verify(info)
        if faults:
            damages.append(faults[0])
            continue
        if log is None or end < info.index:
            return snapshot_alone(info, hard_state, damages)
        if log.first_index() - 1 <= info.index:
            if log.term(info.index) != info.term:
                # The log has entries there that were never committed.
                return snapshot_alone(info, hard_state, damages)
            return _log_part(log, end, hard_state, metadata, info, damages)
    if log is None or log.first_index() > 1:
        # The rest of the log is useless without the entries before it.
        return absent(group, damages)
    return _log_part(log, end, hard_state, metadata, None, damages)


def absent(group: int, damages: Sequence[Damage] = ()) -> Salvaged:
    """Return a group without any data."""
    log = EditedLog(None, 1, 0)
    return Salvaged(group, log, HardState(), GroupMetadata(), 0, None, [*damages])


def _readable_end(log: CopiedLog, damages: list[Damage]) -> int:
    """Return the last index up to which entries are readable, and record the damage after it."""
    index, end, page_bytes = log.first_index(), log.last_index() + 1, PAGE_BYTES
    while index < end:
        try:
            index = log.entries(index, end, page_bytes)[-1].index + 1
        except CorruptionError as error:
            if page_bytes == 1:  # this very record is the damaged one
                damages.append(error.damage)
                break
            page_bytes = 1
    return index - 1


def snapshot_alone(info: SnapshotInfo, known: HardState, damages: list[Damage]) -> Salvaged:
    """Return a group with only a snapshot, and an empty log after it."""
    index, term = info.index, info.term
    metadata = GroupMetadata(index, term, ((info.membership_index, info.membership),), index, term)
    hard_state = HardState(max(known.term, term), known.vote if known.term >= term else 0, index)
    log = EditedLog(None, index + 1, index)
    return Salvaged(info.group, log, hard_state, metadata, term, info, damages)


def _log_part(
    log: GroupLog,
    end: int,
    hard_state: HardState,
    metadata: GroupMetadata,
    info: SnapshotInfo | None,
    damages: list[Damage],
) -> Salvaged:
    """Return a group with its log up to the index `end`."""
    if end == log.last_index():
        damages = []  # the log has all that a damaged snapshot had
    return Salvaged(
        log.group,
        EditedLog(log, log.first_index(), end),
        hard_state._replace(commit=min(hard_state.commit, end)),
        metadata._replace(
            memberships=tuple(pair for pair in metadata.memberships if pair[0] <= end),
            snapshot_index=info.index if info else 0,
            snapshot_term=info.term if info else 0,
        ),
        log.term(end),
        info,
        damages,
    )
