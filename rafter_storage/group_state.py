"""A group's state in a shard's log, with its pending and completed writes.

When a write is begun it is checked and turned into drafts of records. It takes effect when its job
is complete. The checks are always on: a log that breaks a rule must never reach the disk.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Final, NamedTuple

import msgspec

from rafter_core.entries import Entry, HardState
from rafter_core.long_bytes import LONG_BYTES_MIN, pack_array
from rafter_core.membership import Membership
from rafter_core.slices import as_list
from rafter_core.snapshot import Snapshot
from rafter_storage.errors import InvalidWrite
from rafter_storage.group_metadata import GroupMetadata, pack_metadata
from rafter_storage.index import GroupIndex, Slot
from rafter_storage.recent import RecentEntries
from rafter_storage.record import PREFIX_BYTES, Body, RecordKind
from rafter_storage.segment_index import Section, SegmentIndex

_NO_ENTRIES: Final = (0, 0, 0)

# Gives the same bytes as `serializer.pack_entries` in a fraction of the time. Encoding the entries
# is the most expensive step of a write.
_pack: Final = msgspec.msgpack.Encoder().encode


class GroupWrite(NamedTuple):
    """What one Ready of one group has to persist, as one unit.

    `hard_state` is None if it did not change. `entries` are contiguous, and replace all entries of
    the log at `entries[0].index` and above. A `snapshot` replaces the whole log, which then begins
    after the snapshot, with `entries`. The snapshot itself must be durable already.
    """

    group: int
    hard_state: HardState | None = None
    entries: Sequence[Entry] = ()
    snapshot: Snapshot | None = None


WriteFields = tuple[int, HardState | None, Sequence[Entry], Snapshot | None]
"""A `GroupWrite`, or a plain tuple of its fields, which is far cheaper to create."""


class GroupChange(NamedTuple):
    """A change of a group's metadata: configuration, snapshot, begin of the log.

    `membership` is (index, configuration), with the index of the entry that changed the
    configuration. `snapshot` is (index, term) of a durable snapshot of this replica. The entries up
    to `compact_to` are not needed any more; a durable snapshot must cover them. `is_removed`: the
    group leaves this shard, and the log forgets it.
    """

    group: int
    membership: tuple[int, Membership] | None = None
    snapshot: tuple[int, int] | None = None
    compact_to: int = 0
    is_removed: bool = False


class FoundedGroup(NamedTuple):
    """A group that moves here from another log: its metadata and hard state there.

    This log must not know the group yet.
    """

    group: int
    metadata: GroupMetadata
    hard_state: HardState


class GroupLogState:
    """The state of one group in the log. `SegmentManager` changes it, `GroupLog` reads it.

    The attributes `begun_*` include the writes that were begun, all others only those that are
    complete. `record_sequence` and `metadata_sequence` are the segments with the newest record and
    the newest metadata of the group, 0 if there is none.
    """

    __slots__ = (
        "begun_hard_state",
        "begun_last_index",
        "begun_metadata",
        "group",
        "hard_state",
        "index",
        "is_leaving",
        "metadata",
        "metadata_bytes",
        "metadata_sequence",
        "recent",
        "record_sequence",
    )

    def __init__(self, group: int, tail_bytes_max: int) -> None:
        self.group = group
        self.hard_state = HardState()
        self.begun_hard_state = self.hard_state
        self.begun_last_index = 0
        self.metadata = GroupMetadata()
        self.begun_metadata = self.metadata
        self.index = GroupIndex()
        self.recent = RecentEntries(tail_bytes_max)
        self.is_leaving = False
        self.record_sequence = 0
        self.metadata_sequence = 0
        self.metadata_bytes = 0

    @property
    def oldest_sequence(self) -> int:
        """The oldest segment that this group needs, 0 if it has no record."""
        oldest = self.metadata_sequence or self.record_sequence
        return min(oldest, self.record_sequence, *self.index.slots_by_sequence)

    @property
    def live_bytes(self) -> int:
        """The bytes of all records of this group that are needed."""
        if not self.record_sequence:
            return 0
        # The prefix counts for the one record that holds the metadata.
        return self.index.live_bytes + self.metadata_bytes + PREFIX_BYTES

    # -- beginning writes

    def begin_write(self, write: WriteFields) -> list[RecordDraft]:
        """Check a write and return its records, none if it changes nothing.

        Raises `InvalidWrite`.
        """
        self._check_present()
        drafts: list[RecordDraft] = []
        before = self.begun_hard_state
        _, changed, appended, snapshot = write
        hard_state = before if changed is None else changed
        if hard_state is not before:
            _check_vote(self.group, before, hard_state)
        if snapshot is not None:
            hard_state = hard_state._replace(commit=max(hard_state.commit, snapshot.index))
            drafts.append(self._begin_reset(snapshot, hard_state))
        entries = as_list(appended or ())
        if entries:
            self._check_entries(entries)
            self.begun_last_index = entries[-1].index
        commit = self.begun_hard_state.commit
        self._check_commit(hard_state)
        self.begun_hard_state = hard_state
        if entries:
            for run in _runs(self.group, entries):
                entries_range = (run[0].index, run[-1].index, run[0].term)
                # Only the last record of a write has the new commit index: after a crash the log
                # may end with any of them.
                is_last = run[-1].index == entries[-1].index
                recorded = hard_state if is_last else hard_state._replace(commit=commit)
                body = _body_of(run)
                drafts.append(
                    RecordDraft(RecordKind.ENTRIES, self, recorded, entries_range, body, run)
                )
        elif hard_state != before and snapshot is None:
            drafts.append(RecordDraft(RecordKind.ENTRIES, self, hard_state, _NO_ENTRIES, b""))
        return drafts

    def begin_change(self, change: GroupChange) -> RecordDraft | None:
        """Check a change and return its record, None if it changes nothing.

        Raises `InvalidWrite`.
        """
        self._check_present()
        if change.is_removed:
            self.is_leaving = True
            return RecordDraft(RecordKind.REMOVED, self, HardState(), _NO_ENTRIES, b"")
        metadata = self.begun_metadata
        if change.membership is not None:
            metadata = metadata.with_membership(*change.membership)
        if change.snapshot is not None and change.snapshot[0] > metadata.snapshot_index:
            index, term = change.snapshot
            metadata = metadata._replace(snapshot_index=index, snapshot_term=term)
        if change.compact_to > metadata.base_index:
            metadata = self._compacted(metadata, change.compact_to)
        if metadata == self.begun_metadata:
            return None
        self.begun_metadata = metadata
        if self.begun_hard_state.commit < metadata.base_index:
            # A snapshot covers committed entries only, also if no record has the commit index yet.
            self.begun_hard_state = self.begun_hard_state._replace(commit=metadata.base_index)
        return self.metadata_record()

    def begin_founding(self, founded: FoundedGroup) -> RecordDraft:
        """Begin the log of a group that moves here; return its record. Raises `InvalidWrite`."""
        metadata = founded.metadata
        is_known = self.record_sequence or self.begun_last_index or self.begun_metadata.base_index
        if is_known or self.begun_hard_state != HardState():
            raise InvalidWrite(f"group {self.group} is in this log already")
        self.begun_metadata = metadata
        # The commit index follows with the entries.
        self.begun_hard_state = founded.hard_state._replace(commit=metadata.base_index)
        self.begun_last_index = metadata.base_index
        return self._metadata_draft(RecordKind.RESET)

    def metadata_record(self) -> RecordDraft:
        """Return a record of the metadata, including pending changes."""
        return self._metadata_draft(RecordKind.GROUP)

    def copy(self, slot: Slot, entries: Sequence[Entry]) -> RecordDraft:
        """Return a record that copies the entries of a slot. No write of the group may be open."""
        entries_range = (slot.first_index, slot.last_index, slot.term)
        body = _body_of(entries)
        return RecordDraft(RecordKind.COPY, self, self.hard_state, entries_range, body)

    def _metadata_draft(self, kind: RecordKind) -> RecordDraft:
        metadata = self.begun_metadata
        body = pack_metadata(metadata)
        return RecordDraft(kind, self, self.begun_hard_state, _NO_ENTRIES, body, (), metadata)

    def _begin_reset(self, snapshot: Snapshot, hard_state: HardState) -> RecordDraft:
        index, term, membership, _ = snapshot
        if index <= self.begun_hard_state.commit:
            raise InvalidWrite(
                f"group {self.group}: a snapshot of {index} cannot be installed, "
                f"{self.begun_hard_state.commit} is committed"
            )
        self.begun_metadata = GroupMetadata(index, term, ((index, membership),), index, term)
        self.begun_last_index = index
        # The records of the entries behind the snapshot have the higher commit index.
        self.begun_hard_state = hard_state._replace(commit=index)
        return self._metadata_draft(RecordKind.RESET)

    def _compacted(self, metadata: GroupMetadata, index: int) -> GroupMetadata:
        if index > metadata.snapshot_index or index > self.index.last_index:
            raise InvalidWrite(
                f"group {self.group}: the log cannot be compacted up to {index}, the newest "
                f"snapshot is at {metadata.snapshot_index} and the log ends at "
                f"{self.index.last_index}"
            )
        return metadata.with_base(index, self.index.term(index))

    def _check_present(self) -> None:
        if self.is_leaving:
            raise InvalidWrite(f"group {self.group} has been removed from this log")

    def _check_entries(self, entries: list[Entry]) -> None:
        """Refuse entries that leave a gap, are out of order, or replace committed ones."""
        first_index, last_index = entries[0].index, entries[-1].index
        commit = self.begun_hard_state.commit
        if not commit < first_index <= self.begun_last_index + 1:
            raise InvalidWrite(
                f"group {self.group}: entries from {first_index}, with a log that ends at "
                f"{self.begun_last_index} and is committed up to {commit}"
            )
        if last_index - first_index + 1 != len(entries):
            raise InvalidWrite(
                f"group {self.group}: {len(entries)} entries from {first_index} to {last_index}"
            )
        if not 0 < entries[0].term <= entries[-1].term:
            raise InvalidWrite(
                f"group {self.group}: entries of terms {entries[0].term} to {entries[-1].term}"
            )

    def _check_commit(self, hard_state: HardState) -> None:
        before = self.begun_hard_state.commit
        if not before <= hard_state.commit <= self.begun_last_index:
            raise InvalidWrite(
                f"group {self.group}: commit index {hard_state.commit} after {before}, "
                f"with a log that ends at {self.begun_last_index}"
            )

    # -- completing writes

    def apply(self, draft: RecordDraft, index: SegmentIndex, offset: int, length: int) -> None:
        """Apply a record that has been written to the segment of `index`."""
        kind, hard_state = draft.kind, draft.hard_state
        first_index, last_index, term = draft.entries_range
        sequence = index.sequence
        section = index.section(self.group)
        self.record_sequence = sequence
        if kind is RecordKind.ENTRIES:
            section.append(hard_state, first_index, last_index, term, offset, length)
            if draft.entries:
                self.index.append(first_index, last_index, term, sequence, offset, length)
                self.recent.append(draft.entries, length)
        elif kind is RecordKind.COPY:
            slot = Slot(first_index, last_index, term, sequence, offset, length)
            section.copy(hard_state, slot)
            self.index.move(slot)
            return
        elif kind is RecordKind.REMOVED:
            section.remove()
            # A `GroupLog` of this group may still exist. It must find the log empty, and not read
            # files that are reused by then.
            self.index.reset(0)
            self.recent.restart(0)
            self.metadata = GroupMetadata()
            self.hard_state = hard_state
            return
        else:
            metadata = draft.metadata
            assert metadata is not None, "GROUP and RESET records have metadata"
            if kind is RecordKind.RESET:
                section.reset(hard_state, metadata)
                self.index.reset(metadata.base_index)
                self.recent.restart(metadata.base_index)
            else:
                section.set_metadata(hard_state, metadata)
            self._take_metadata(metadata, sequence, len(draft.body))
        self.hard_state = hard_state

    # -- recovery

    def absorb(self, sequence: int, section: Section) -> str | None:
        """Apply the section of this group in the next segment; return a contradiction, or None.

        If the section says that the group was removed, the caller drops the state instead.
        """
        index, metadata = self.index, section.metadata
        if section.is_reset:
            index.reset(0)
        elif 0 < section.truncated_from <= self.hard_state.commit:
            return (
                f"entries from {section.truncated_from} replace the committed "
                f"{self.hard_state.commit}"
            )
        if section.truncated_from and section.truncated_from <= index.last_index:
            index.truncate(section.truncated_from)
        for slot in section.copies:
            index.move(slot)
        index.extend(sequence, section.appended)
        if metadata is not None:
            self._take_metadata(metadata, sequence, len(pack_metadata(metadata)))
        self.hard_state = section.hard_state
        self.record_sequence = sequence
        return section.fault

    def fault(self) -> str | None:
        """Return what is wrong with the recovered log as a whole, None if nothing is."""
        missing = self.index.missing()
        if missing is not None:
            return f"the entry {missing} of group {self.group} is in no segment"
        commit, last_index = self.hard_state.commit, self.index.last_index
        if not self.metadata.base_index <= commit <= last_index:
            return (
                f"group {self.group} has the commit index {commit}, but its log begins after "
                f"{self.metadata.base_index} and ends at {last_index}"
            )
        return None

    def start(self) -> None:
        """Prepare for writes, after all segments were absorbed."""
        self.begun_hard_state = self.hard_state
        self.begun_metadata = self.metadata
        self.begun_last_index = self.index.last_index
        self.recent.restart(self.index.last_index)

    def _take_metadata(self, metadata: GroupMetadata, sequence: int, size_bytes: int) -> None:
        if metadata.base_index >= self.index.first_index:
            self.index.compact(metadata.base_index)
        self.metadata = metadata
        self.metadata_sequence = sequence
        self.metadata_bytes = size_bytes


class RecordDraft:
    """An immutable record of one group, before it is assigned a log position.

    `entries_range` is (first index, last index, term) of the entries in `body`. An ENTRIES record
    also has them decoded, in `entries`; a GROUP or RESET record has `metadata`.
    """

    __slots__ = ("body", "entries", "entries_range", "hard_state", "kind", "metadata", "state")

    def __init__(
        self,
        kind: RecordKind,
        state: GroupLogState,
        hard_state: HardState,
        entries_range: tuple[int, int, int],
        body: Body,
        entries: Sequence[Entry] = (),
        metadata: GroupMetadata | None = None,
    ) -> None:
        self.kind = kind
        self.state = state
        self.hard_state = hard_state
        self.entries_range = entries_range
        self.body = body
        self.entries = entries
        self.metadata = metadata


def _body_of(entries: Sequence[Entry]) -> Body:
    """Return the body of a record with these entries."""
    for entry in as_list(entries):
        if len(entry.payload) >= LONG_BYTES_MIN:
            return pack_array(entries, _pack)
    return _pack(entries)


def _runs(group: int, entries: list[Entry]) -> list[list[Entry]]:
    """Cut entries where the term changes: a record holds entries of one term.

    Raises `InvalidWrite` where the term falls. If the first and the last entry have the same term,
    the entries between are not checked: that would slow down every write.
    """
    if entries[0].term == entries[-1].term:
        return [entries]
    runs: list[list[Entry]] = []
    before = 0
    for term, run in groupby(entries, key=lambda entry: entry.term):
        if term <= before:
            raise InvalidWrite(f"group {group}: an entry of term {term} after one of term {before}")
        before = term
        runs.append(list(run))
    return runs


def _check_vote(group: int, before: HardState, after: HardState) -> None:
    """Refuse a lower term, and a second vote in the same term (Raft paper, 5.2)."""
    is_second_vote = after.term == before.term and before.vote and after.vote != before.vote
    if after.term < before.term or is_second_vote:
        raise InvalidWrite(
            f"group {group}: vote {after.vote} in term {after.term} "
            f"after vote {before.vote} in term {before.term}"
        )
