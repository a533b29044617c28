"""Slot migrations that an operator starts, and sometimes cancels, while other faults strike."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from rafter_kv.slot_table import SlotTable, unpack_table
from tests.nemesis.cluster import Ground
from tests.nemesis.growing import ask_any
from tests.nemesis.losing import until

GROUPS_MAX = 7


@contextlib.contextmanager
def resharding(ground: Ground, choice: int, notes: list[str]) -> Iterator[None]:
    """Ask for another number of groups. On leaving, cancel one in three; the others continue."""
    groups = 1 + choice % GROUPS_MAX
    is_accepted = ask_any(ground, "RAFTER.RESHARD", str(groups))
    notes.append(f"to {groups} groups" if is_accepted else "refused")
    yield
    if choice % 3 == 0 and ask_any(ground, "RAFTER.RESHARD", "CANCEL"):
        notes.append("cancelled")


def final_table(ground: Ground) -> SlotTable:
    """Wait until no slots move, and return the table."""

    def table() -> SlotTable | None:
        state: Any = ask_any(ground, "RAFTER.RESHARD", "STATE")
        if isinstance(state, list):
            state = dict(zip(state[::2], state[1::2], strict=True))
        return unpack_table(state[b"table"]) if state and not state[b"running"] else None

    return until(table, "resharding has ended")
