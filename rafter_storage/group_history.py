"""The history of a group, record by record, checked against the rules of Raft.

`rafterd wal verify` builds it from the records alone: terms by index, the newest hard state and the
newest metadata. It does not use the code of recovery, so that it can find errors there.

Each record has the group's *hard state*: term, vote and commit index. Its kind says what else it
does (`record.py`):

- ENTRIES appends entries, and replaces those that the log had from its first index on.
- COPY repeats entries of an old segment that is about to be deleted. It replaces nothing.
- GROUP has the *metadata*: the *base*, after which the log begins, and the newest snapshot.
- RESET does the same and voids all entries, after a snapshot was installed. REMOVED voids the
  group.

Old segments are deleted, so the history begins in the middle, and entries with low indexes may
follow as copies much later. That is why there are two kinds of checks:

1. `add_record` checks what must hold at every record. The term, the commit index, the base and the
   snapshot never go back. There is one vote in a term. No committed entry is replaced. Appended
   entries follow the last appended one, and a copy has the term of its original.
2. `damages` checks what need only hold at the end. There is no *hole* between the base and the last
   entry, terms do not decrease along the log, and the commit index and the snapshot fit it.

Example: the oldest remaining record is ENTRIES 8 to 9 of term 2. COPY 5 to 7 of term 1 follows, and
GROUP with the base 4. `Terms` then has two *runs*, 5 to 7 and 8 to 9, and the log is whole. Without
the COPY, no single record is wrong, but `damages` reports that the entries 5 to 7 are in no
segment.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from operator import attrgetter
from pathlib import Path

from rafter_core.entries import HardState
from rafter_storage.errors import Damage
from rafter_storage.group_metadata import GroupMetadata
from rafter_storage.record import RecordKind, RecordPrefix

RecordLocation = tuple[Path, int]
"""Where a record is: the file of its segment, and the offset there."""

_first = attrgetter("first_index")
_last = attrgetter("last_index")


@dataclass(slots=True)
class _Run:
    """Contiguous entries of one term; `location` is the record of the first entry."""

    first_index: int
    last_index: int
    term: int
    location: RecordLocation


class Terms:
    """The terms of a log by index, as ascending runs without overlaps. There may be holes."""

    def __init__(self) -> None:
        self._runs: list[_Run] = []

    @property
    def last_index(self) -> int:
        """The highest index, 0 without entries."""
        return self._runs[-1].last_index if self._runs else 0

    def at(self, index: int) -> int | None:
        """Return the term at `index`, None if there is no such entry."""
        position = bisect_left(self._runs, index, key=_last)
        if position < len(self._runs) and self._runs[position].first_index <= index:
            return self._runs[position].term
        return None

    def truncate(self, first_index: int) -> None:
        """Remove the entries at `first_index` and above."""
        runs = self._runs
        del runs[bisect_left(runs, first_index, key=_first) :]
        if runs and runs[-1].last_index >= first_index:
            runs[-1].last_index = first_index - 1

    def compact(self, index: int) -> None:
        """Remove the entries at `index` and below."""
        runs = self._runs
        del runs[: bisect_right(runs, index, key=_last)]
        if runs and runs[0].first_index <= index:
            runs[0].first_index = index + 1

    def append(
        self, first_index: int, last_index: int, term: int, location: RecordLocation
    ) -> None:
        """Add entries beyond the last."""
        last = self._runs[-1] if self._runs else None
        if last is not None and (last.last_index + 1, last.term) == (first_index, term):
            last.last_index = last_index
        else:
            self._runs.append(_Run(first_index, last_index, term, location))

    def cover(
        self, first_index: int, last_index: int, term: int, location: RecordLocation
    ) -> int | None:
        """Add copied entries where the log has holes, and return None.

        If the log has one of them with another term, return its index instead, and change nothing.
        """
        runs = self._runs
        low = bisect_left(runs, first_index, key=_last)
        high = bisect_right(runs, last_index, key=_first)
        added = []
        expected = first_index
        for run in runs[low:high]:
            if run.term != term:
                return max(run.first_index, first_index)
            if run.first_index > expected:
                added.append(_Run(expected, run.first_index - 1, term, location))
            added.append(run)
            expected = run.last_index + 1
        if expected <= last_index:
            added.append(_Run(expected, last_index, term, location))
        runs[low:high] = added
        return None

    def holes(self, first_index: int) -> Iterator[tuple[int, int, RecordLocation]]:
        """Yield (first index, last index, next record) of every hole from `first_index` on."""
        expected = first_index
        for run in self._runs:
            if run.first_index > expected:
                yield expected, run.first_index - 1, run.location
            expected = run.last_index + 1

    def decreases(self) -> Iterator[tuple[int, int, int, RecordLocation]]:
        """Yield (index, term, term before, record) wherever the term gets lower."""
        for before, run in zip(self._runs, self._runs[1:], strict=False):
            if run.term < before.term:
                yield run.first_index, run.term, before.term, run.location


class GroupHistory:
    """One group, from its oldest record that is still in the log.

    `hard_state`, `metadata`, `first_index` and `last_index` are as of the last record that was
    added. `is_removed`: that record has removed the group.
    """

    def __init__(self, group: int) -> None:
        self.group = group
        self._restart()

    def _restart(self) -> None:
        self.hard_state = HardState()
        self.metadata = GroupMetadata()
        self.is_removed = False
        self._terms = Terms()
        self._location: RecordLocation = (Path(), 0)
        self._metadata_location = self._location
        self._is_new = True  # no record was added yet, so there is no hard state to compare with
        # The index of the last appended entry; None if that may have been in a deleted segment.
        self._appended_index: int | None = None
        # Whether a record with metadata could not be read. Then nothing is checked until a reset.
        self._is_unsure = False

    @property
    def first_index(self) -> int:
        """The first index that the log has, or will have."""
        return self.metadata.base_index + 1

    @property
    def last_index(self) -> int:
        """The last index of the log; `first_index - 1` if it is empty."""
        return max(self._terms.last_index, self.metadata.base_index)

    def term(self, index: int) -> int | None:
        """Return the term at `index`, None if the log does not have it."""
        return self._terms.at(index)

    def add_unreadable(self, location: RecordLocation) -> None:
        """Add a record with metadata that cannot be read. What follows it cannot be checked."""
        self._restart()
        self._is_unsure = True
        self._is_new = False
        self._location = location

    def add_record(
        self, prefix: RecordPrefix, metadata: GroupMetadata | None, location: RecordLocation
    ) -> Iterator[str]:
        """Add the next record, and yield what is wrong with it. Iterate to the end.

        GROUP and RESET records come with their `metadata`.
        """
        kind = prefix.kind
        if kind == RecordKind.REMOVED:
            self._restart()
            self.is_removed = True
            return
        if self._is_unsure and kind != RecordKind.RESET:
            return
        if self.is_removed or self._is_unsure:
            self._restart()
        before, after = self.hard_state, prefix.hard_state
        if not self._is_new:
            yield from _hard_state_faults(before, after)
        self._location = location
        if kind == RecordKind.ENTRIES:
            if prefix.first_index:
                yield from self._append(prefix, before.commit, location)
        elif kind == RecordKind.COPY:
            yield from self._copy(prefix, location)
        elif metadata is not None:
            if kind == RecordKind.RESET:
                yield from self._reset(metadata, before.commit)
            else:
                yield from self._describe(metadata)
            self.metadata = metadata
            self._metadata_location = location
        self.hard_state = after
        self._is_new = False

    def _append(self, prefix: RecordPrefix, commit: int, location: RecordLocation) -> Iterator[str]:
        first, last, term = prefix.first_index, prefix.last_index, prefix.entries_term
        if first <= max(commit, self.metadata.base_index):
            yield f"entries from {first} replace the committed {commit}"
        end = self._appended_index
        if end is not None and first > end + 1:
            yield f"entries from {first} do not follow the log, which ends at {end}"
        self._terms.truncate(first)
        self._terms.append(first, last, term, location)
        self._appended_index = last

    def _copy(self, prefix: RecordPrefix, location: RecordLocation) -> Iterator[str]:
        first, last, term = prefix.first_index, prefix.last_index, prefix.entries_term
        if self._appended_index is not None and last > self._appended_index:
            yield f"a copy of the entries {first} to {last}, the log ends at {self._appended_index}"
        other = self._terms.cover(max(first, self.first_index), last, term, location)
        if other is not None:
            yield (
                f"a copy of the entries {first} to {last} of term {term}, "
                f"the entry {other} has term {self._terms.at(other)}"
            )

    def _reset(self, metadata: GroupMetadata, commit: int) -> Iterator[str]:
        if not self._is_new and metadata.base_index < commit:
            yield (f"the log is reset to begin after {metadata.base_index}, {commit} is committed")
        self._terms = Terms()
        self._appended_index = metadata.base_index

    def _describe(self, metadata: GroupMetadata) -> Iterator[str]:
        """Check the metadata of a GROUP record, and drop the entries up to its base."""
        base, before = metadata.base_index, self.metadata
        if base < before.base_index:
            yield f"the log begins after {base}, but previously began after {before.base_index}"
        if metadata.snapshot_index < before.snapshot_index:
            yield (
                f"the newest snapshot is at {metadata.snapshot_index}, "
                f"and was at {before.snapshot_index} before"
            )
        term = self._terms.at(base)
        if term not in (None, metadata.base_term):
            yield f"the log begins after {base} of term {metadata.base_term}, its term is {term}"
        self._terms.compact(base)

    def damages(self) -> Iterator[Damage]:
        """Yield what is wrong with the group after its last record."""
        if self._is_unsure:
            return
        name = f"group {self.group}"
        base, commit = self.metadata.base_index, self.hard_state.commit
        for low, high, behind in self._terms.holes(self.first_index):
            yield Damage(
                *behind, f"{name}: the entries {low} to {high} before it are in no segment"
            )
        for index, term, before, location in self._terms.decreases():
            yield Damage(
                *location, f"{name}: the entry {index} has term {term} after term {before}"
            )
        if not base <= commit <= self.last_index:
            reason = (
                f"{name}: the commit index is {commit}, the log begins after {base} and ends at "
                f"{self.last_index}"
            )
            yield Damage(*self._location, reason)
        for reason in self._snapshot_faults():
            yield Damage(*self._metadata_location, f"{name}: {reason}")

    def _snapshot_faults(self) -> Iterator[str]:
        base, base_term, _, index, term = self.metadata
        if index < base:
            yield f"the log begins after {base}, the newest snapshot is at {index}"
        expected = base_term if index == base else self._terms.at(index)
        if index and expected not in (None, term):
            yield f"the snapshot at {index} has term {term}, the log has term {expected} there"


def _hard_state_faults(before: HardState, after: HardState) -> Iterator[str]:
    if after.term < before.term:
        yield f"term {after.term} after term {before.term}"
    if after.term == before.term and before.vote not in (0, after.vote):
        yield f"a vote for {after.vote} in term {after.term} after one for {before.vote}"
    if after.commit < before.commit:
        yield f"commit index {after.commit} after {before.commit}"
