"""The slot table after a recovery, and the log entries that make every group adopt it.

The replicas of one node lag independently, so a slot may have several owners there, or none. It
goes to the group with its newest complete copy, or else to that with the largest partial one.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final

from rafter_core.entries import EntryKind
from rafter_core.sessions.batch import Batch, pack_payload
from rafter_kv.data.machine.steps import TOGETHER, Ending, FinishStep, MigrateStep
from rafter_kv.data.slot_transfer.commands import (
    ADOPT,
    COPY,
    IMPORT,
    LAST_ATTEMPT,
    prepared_handover,
)
from rafter_kv.results import Arguments
from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import SLOT_COUNT
from rafterd.multiraft.repair.sole_member import Proposal
from rafterd.recovery.holdings import Copy, Holding

_MISSING: Final = "have no data here, and begin empty in group {}."
_PARTIAL: Final = (
    "have only a partial copy from a migration here, in group {}: keys may be missing, be "
    "outdated, or lack their TTL."
)
_OUTDATED: Final = "return to group {}, as they were before a migration: later writes are lost."


class SlotPlan:
    """Gives each slot one owner.

    `table` has a higher epoch than any migration that the node knows of. `groups` is the highest
    group that anything here refers to. `losses` has a sentence for each known loss of data,
    and `notices` one for each import that is aborted.
    """

    def __init__(self, holdings: Mapping[int, Holding], published: SlotTable, number: int) -> None:
        """Take the replicas that have data, and the table and migration number of group 0."""
        self._holdings = holdings
        self._tables = sorted(
            {published, *(each.table for each in holdings.values())}, key=lambda each: each.epoch
        )
        epoch = 1 + max([number, published.epoch, *(each.number for each in holdings.values())])
        newest = self._tables[-1]
        self.table = SlotTable(epoch, newest.ranges)
        lost: dict[str, list[int]] = {}
        for slots in self._slots_with_one_history():
            owner, loss = self._choose(slots)
            if owner != newest.group_by_slot[slots[0]]:
                self.table = self.table.with_moved(epoch, slots, owner)
            if loss:
                lost.setdefault(loss.format(owner), []).extend(slots)
        self.losses = [f"Slots {_ranges_text(slots)} {loss}" for loss, slots in lost.items()]
        self.notices = [*self._aborted_imports()]
        self.groups = max(self._named_groups())

    def proposals(self, group: int) -> list[Proposal]:
        """Return the entries after which a group has its slots of `table`, and no other keys."""
        holding = self._holdings.get(group)
        timestamp_ms = 0 if holding is None else holding.timestamp_ms
        attempt = [b"%d" % self.table.epoch, b"%d" % LAST_ATTEMPT]
        adopt = [ADOPT, *attempt, b"%d" % group, self.table.pack()]
        steps = [adopt]
        if group in self.table.groups and (holding is None or Copy.OWNED not in holding.copies):
            # It gets the group state as in a migration, of no slots.
            steps.append([IMPORT, *attempt, bytes(SLOT_COUNT)])
            for at, record in enumerate(self._newest_state()):
                steps.append([COPY, *attempt, b"%d" % at, b"0", record])
            steps.append(adopt)
        batches = [] if holding is None else [*self._resolutions(group, holding)]
        batches += [[[TOGETHER], MigrateStep.encode(1), step] for step in steps]
        session = secrets.randbits(63)
        return [
            (
                EntryKind.NORMAL,
                pack_payload(timestamp_ms, [Batch(group, session, at, at, commands)]),
            )
            for at, commands in enumerate(batches, 1)
        ]

    def _slots_with_one_history(self) -> list[list[int]]:
        """Partition the slots into sets that no table and no replica tells apart."""
        columns: list[Sequence[int]] = [each.group_by_slot for each in self._tables]
        columns += [each.copies for each in self._holdings.values()]
        sets: dict[tuple[int, ...], list[int]] = {}
        for slot, history in enumerate(zip(*columns, strict=True)):
            sets.setdefault(history, []).append(slot)
        return [*sets.values()]

    def _choose(self, slots: list[int]) -> tuple[int, str]:
        """Return the owner of slots with one history, and the template of their loss, if any."""
        holdings, slot = self._holdings, slots[0]
        copies = {group: each.copies[slot] for group, each in holdings.items() if each.copies[slot]}
        keys = {group: sum(holdings[group].keys[each] for each in slots) for group in copies}
        partial = [group for group in copies if copies[group] == Copy.PARTIAL and keys[group]]
        whole = max(
            (group for group in copies if copies[group] != Copy.PARTIAL),
            key=lambda group: (holdings[group].table.epoch, copies[group]),
            default=0,
        )
        if whole and not self._is_outdated(whole, slot, partial):
            return whole, ""
        if whole:  # it may lag so far that a later, partial copy has more
            later = [group for group in partial if holdings[group].number > holdings[whole].number]
            partial = [group for group in later if keys[group] > keys[whole]]
        if partial:
            return max(partial, key=keys.__getitem__), _PARTIAL
        return (whole, _OUTDATED) if whole else (self._tables[-1].group_by_slot[slot], _MISSING)

    def _is_outdated(self, group: int, slot: int, partial: list[int]) -> bool:
        """Return whether a migration of a slot is known that a complete copy has not followed."""
        own = self._holdings[group]
        return any(self._holdings[other].number > own.number for other in partial) or any(
            table.epoch >= own.table.epoch and table.group_by_slot[slot] != group
            for table in self._tables
        )

    def _aborted_imports(self) -> Iterator[str]:
        owners = self.table.group_by_slot
        for group, holding in self._holdings.items():
            partial = (slot for slot, copy in enumerate(holding.copies) if copy == Copy.PARTIAL)
            slots = [slot for slot in partial if owners[slot] != group]
            if slots and holding.number > holding.table.epoch:
                yield (
                    f"The unfinished copy of slots {_ranges_text(slots)} in group {group} is "
                    "dropped, with any writes that the log of their owner lacks here."
                )

    def _resolutions(self, group: int, holding: Holding) -> Iterator[list[Arguments]]:
        """Abort a prepared handover, and end the transactions of a group that loses slots.

        If they finished after startup like other transactions, they would write to foreign slots.
        """
        owners, handover = self.table.group_by_slot, prepared_handover(holding.holds)
        owned = (slot for slot in range(SLOT_COUNT) if holding.copies[slot] == Copy.OWNED)
        if not handover and all(owners[slot] == group for slot in owned):
            return
        for number, hold in holding.holds.items():
            coordinator = self._holdings.get(hold.coordinator)
            outcome = (
                None
                if coordinator is None or number == handover
                else coordinator.outcomes.get(number)
            )
            step = FinishStep.encode(number, Ending.ABORTED if outcome is None else Ending.AWAITED)
            yield [[TOGETHER], step, *(() if outcome is None else outcome.commands.get(group, ()))]

    def _newest_state(self) -> list[bytes]:
        """Return the records of the newest group state. Only groups with slots have it."""
        owners = [each for each in self._holdings.values() if Copy.OWNED in each.copies]
        return max(owners, key=lambda each: each.timestamp_ms).state if owners else []

    def _named_groups(self) -> Iterator[int]:
        yield from self._holdings
        yield from (table.groups[-1] for table in self._tables)
        for holding in self._holdings.values():
            yield from (hold.coordinator for hold in holding.holds.values())
            for outcome in holding.outcomes.values():
                yield from outcome.groups


def _ranges_text(slots: list[int]) -> str:
    runs = ([*run] for _, run in groupby(enumerate(sorted(slots)), lambda pair: pair[1] - pair[0]))
    return ", ".join(f"{run[0][1]} to {run[-1][1]}" if run[1:] else f"{run[0][1]}" for run in runs)
