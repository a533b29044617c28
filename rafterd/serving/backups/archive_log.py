"""Delays log compaction for archives, within a bound.

Every replica keeps the entries that an archive still needs. If that takes too much space, the shard
gives up the oldest position of its largest log, and that archive takes a new full copy. A
follower that needs those entries gets a snapshot, as it would without an archive.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_storage.group_state import GroupChange
from rafter_storage.segment_manager import SegmentManager
from rafterd.multiraft.engine.engine import Engine

logger: Final = logging.getLogger(f"rafter.{__name__}")

ENTRY_BYTES_MIN: Final = 4096
"""An entry counts as at least this much, which bounds the memory of the log's index."""
_ENTRIES_PER_CUT: Final = 200_000
"""Dropping more from the index at once would stall the loop."""


class ArchiveLog:
    """The log that one shard keeps only for archives. On its loop."""

    def __init__(
        self,
        *,
        engine: Engine,
        log: SegmentManager,
        compactable: Callable[[int], int],
        bytes_max: Callable[[], int],
    ) -> None:
        """`compactable` returns up to where a group's log could be compacted without archives."""
        self.positions: Callable[[], Sequence[Mapping[int, int]]] = list
        """Returns for each archive, by group, the index after which it needs the entries."""
        self.size_bytes = 0
        self._engine = engine
        self._log = log
        self._compactable = compactable
        self._bytes_max = bytes_max
        self._delayed: set[int] = set()
        self._has_scanned = False
        # By group, the position up to which archives are ignored.
        self._given_up: dict[int, int] = {}
        # By group and range of entries, their size at the last poll.
        self._sizes: dict[tuple[int, int, int], int] = {}

    def delays(self, group: int, index: int) -> bool:
        """Return whether the compaction of a log up to an index is left to `poll`."""
        if self._first_needed(group, index, self.positions()) < index:
            self._delayed.add(group)
        return group in self._delayed

    def poll(self) -> None:
        """Compact what has been archived, or exceeds the bound. Called once a second."""
        positions = self.positions()
        if positions and not self._has_scanned:  # an earlier process may have delayed some
            self._has_scanned = True
            self._delayed.update(self._engine.replicas)
        ends = {group: end for group in sorted(self._delayed) if (end := self._end_of(group))}
        for group in self._delayed & self._engine.replicas.keys():
            self._engine.replicas[group].node.replay_after(ends.get(group, 0))
        self._delayed = {*ends}
        self._given_up = {group: at for group, at in self._given_up.items() if group in ends}
        for group, index in self._fitted(ends, positions).items():
            base = self._log.metadata(group).base_index
            if index > base:
                change = GroupChange(group, compact_to=min(index, base + _ENTRIES_PER_CUT))
                self._engine.change(change, lambda _: None)

    def _end_of(self, group: int) -> int:
        """Return up to where a log can be compacted but for archives; 0 if it already is."""
        replica = self._engine.replicas.get(group)
        if replica is None or replica.is_condemned or replica.is_installing:
            return 0
        end = self._compactable(group)
        return end if end > self._log.metadata(group).base_index else 0

    def _fitted(
        self, ends: dict[int, int], positions: Sequence[Mapping[int, int]]
    ) -> dict[int, int]:
        """Return up to where to compact each log, so that the rest is within the bound."""
        bytes_max = self._bytes_max() if ends else 0
        known, self._sizes = self._sizes, {}
        starts: dict[int, int] = {}
        sizes: dict[int, int] = {}
        costs: dict[int, int] = {}

        def measure(group: int) -> None:
            # The log names a new snapshot a moment after the store has it.
            end = min(ends[group], self._log.metadata(group).snapshot_index)
            start = starts[group] = self._first_needed(group, end, positions)
            key = group, start, end
            sizes[group] = self._sizes[key] = known.get(key) or self._log.entries_bytes(*key)
            costs[group] = max(sizes[group], (end - start) * ENTRY_BYTES_MIN)

        for group in ends:
            measure(group)
        while sum(costs.values()) > bytes_max:
            group = max(costs, key=costs.__getitem__)
            logger.warning(
                LogEvent(
                    "unarchived log dropped",
                    group=group, bytes=sizes[group], bytes_max=bytes_max,
                    effect="the archive takes a new full copy",
                )
            )  # fmt: skip
            self._given_up[group] = starts[group]
            measure(group)
        self.size_bytes = sum(sizes.values())
        return starts

    def _first_needed(self, group: int, end: int, positions: Sequence[Mapping[int, int]]) -> int:
        """Return the oldest position, up to `end`, from which an archive can continue."""
        least = max(self._log.metadata(group).base_index, self._given_up.get(group, -1) + 1)
        return min([end, *(each[group] for each in positions if each.get(group, -1) >= least)])
