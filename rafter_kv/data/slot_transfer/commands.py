"""The commands of a slot migration in the log, from feature level 2 on.

See docs/internals/slots.md.

No client can send them. Each begins with the number of its migration and that of the attempt, and
is refused if the group has seen a later one.

SWEEP number attempt
    Undo earlier attempts, and remove some hidden keys. Returns [keys left, epoch of the group].
    With LAST_ATTEMPT it ends the migration: it has committed before, or never will.
EXPORT number attempt mask
    At the source: count some more of the moving keys. Returns [buckets left].
IMPORT number attempt mask
    At the target: hide the keys of these slots from now on. Returns [time of the group].
COPY number attempt index time chunk
    At the target: import the next chunk, and advance the clock to `time`. Returns [].
EXPIRE number attempt time
    From level 3, while a handover is prepared: advance the clock to `time`, and remove some of the
    keys and fields that have expired by then. Returns [1 if more are left].
HANDOVER number attempt group table
    Own what the table gives to `group`. Both groups execute it in one two-phase commit.
ADOPT number attempt group table
    For disaster recovery: do so whatever came before, and remove the keys of all other slots.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.slot_transfer.chunks import import_chunk
from rafter_kv.data.state.expired_fields import remove_expired_fields
from rafter_kv.data.state.key_changes import HANDED_OVER
from rafter_kv.data.state.kinds.registry import STATE_KINDS
from rafter_kv.data.state.slot_state import MovingSlots
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.results import LongCommand
from rafter_kv.slot_table import unpack_table

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rafter_core.slices import Work
    from rafter_kv.data.state.databases import Databases
    from rafter_kv.data.state.transactions import Hold
    from rafter_kv.results import Arguments, Result
    from rafter_kv.slot_table import SlotTable

SWEEP: Final = b"RAFTER.SWEEP"
EXPORT: Final = b"RAFTER.EXPORT"
IMPORT: Final = b"RAFTER.IMPORT"
COPY: Final = b"RAFTER.COPY"
EXPIRE: Final = b"RAFTER.EXPIRE"
HANDOVER: Final = b"RAFTER.HANDOVER"
ADOPT: Final = b"RAFTER.ADOPT"
MIGRATION_COMMANDS: Final = {
    SWEEP: 2,
    EXPORT: 2,
    IMPORT: 2,
    COPY: 4,
    EXPIRE: 3,
    HANDOVER: 3,
    ADOPT: 3,
}
"""Each with the count of numbers after its name."""

LAST_ATTEMPT: Final = (1 << 62) - 1

ENDED: Final = "-RAFTER.ENDED The migration was ended by an earlier leader"
SUPERSEDED: Final = "-RAFTER.SUPERSEDED Another leader has taken over the migration"
DISTURBED: Final = "-RAFTER.DISTURBED A database was flushed or swapped during the copy"
UNDECIDED: Final = "-RAFTER.UNDECIDED A handover waits for its decision"

_KEYS_PER_COMMAND: Final = 8192
"""EXPORT and SWEEP stop at the end of the bucket in which they reach this many keys."""


def is_well_formed(command: Arguments) -> bool:
    """Return whether a command from another process is one of these, with the right arguments."""
    count = MIGRATION_COMMANDS.get(command[0], 0)
    numbers = command[1 : 1 + count]
    is_complete = count > 0 and len(command) == count + (1 if command[0] in (SWEEP, EXPIRE) else 2)
    return is_complete and all(len(each) < 20 and each.isdigit() for each in numbers)


def prepared_handover(holds: Mapping[int, Hold]) -> int:
    """Return the transaction of a handover that the group has prepared, or 0."""
    for number, hold in holds.items():
        if hold.commands and hold.commands[0][0] == HANDOVER:
            return number
    return 0


def execute_migration(
    databases: Databases, holds: Mapping[int, Hold], command: Arguments, now_ms: int
) -> Result:
    """Apply one of the MIGRATION_COMMANDS. The caller advances the clock for COPY and EXPIRE."""
    state, name = databases.migration, command[0]
    number, attempt = int(command[1]), int(command[2])
    if name == ADOPT or (name == HANDOVER and number > state.epoch):
        state.number, state.attempt = number, attempt
        state.group, table = int(command[3]), unpack_table(command[4])
        state.table = table
        for kind in STATE_KINDS.values():
            kind.follow_table(databases, state.group, table)
        if name == ADOPT:
            return LongCommand(_adopt(databases, table))
        _hand_over(databases, table)
        return []
    if name == HANDOVER:  # prepared before an ADOPT
        return ENDED
    if number < state.number or (number == state.number and attempt < state.attempt):
        return ENDED if state.attempt == LAST_ATTEMPT else SUPERSEDED
    if name == SWEEP:
        if prepared_handover(holds):
            return UNDECIDED
        state.number, state.attempt = number, attempt
        return LongCommand(_sweep(databases))
    if number != state.number or attempt != state.attempt:
        return SUPERSEDED
    if name == EXPIRE:
        is_locked = prepared_handover(holds)
        return LongCommand(_expire(databases, int(command[3]))) if is_locked else SUPERSEDED
    return _continue_copy(databases, command, now_ms)


def _continue_copy(databases: Databases, command: Arguments, now_ms: int) -> Result:
    moving, name = databases.migration.moving, command[0]
    if moving is None and name != COPY:
        moving = MovingSlots(command[3], name == IMPORT, BUCKET_COUNT if name == IMPORT else 0)
        databases.set_moving(moving)
    if moving is None or moving.is_disturbed or (name == COPY and int(command[3]) != moving.chunks):
        return DISTURBED
    if name == IMPORT:
        return [now_ms]
    if name == EXPORT:
        return LongCommand(_count(databases, moving))
    moving.chunks += 1
    return LongCommand(_copy(import_chunk(databases, command[5])))


def _copy(work: Work) -> Incremental[Result]:
    yield from work
    return []


def _expire(databases: Databases, time_ms: int) -> Incremental[Result]:
    for _ in range(_KEYS_PER_COMMAND // STEPS_PER_SLICE):
        due = [each for each in databases.used() if 0 < (each.next_deadline_ms() or 0) <= time_ms]
        if not due:
            return [0]
        due[0].remove_due(time_ms, STEPS_PER_SLICE)
        remove_expired_fields(due[0], time_ms)
        yield STEPS_PER_SLICE
    return [1]


def _count(databases: Databases, moving: MovingSlots) -> Incremental[Result]:
    looked = 0
    while moving.counted < BUCKET_COUNT and looked < _KEYS_PER_COMMAND:
        number = moving.counted
        for keyspace in databases.used():
            count = keyspace.table.count_in(number)
            if count:
                keyspace.moving_counts[number] = keyspace.table.count_slots(number, moving.mask)
                looked += count
                yield count // 4
        moving.counted += 1
    return [BUCKET_COUNT - moving.counted]


def _sweep(databases: Databases) -> Incremental[Result]:
    state, looked, left = databases.migration, 0, 0
    for kind in STATE_KINDS.values():
        kind.abandon(databases)
    value, parts = state.take_value()
    databases.lazy_free([value, *parts])
    if state.moving is not None and state.moving.is_hidden:
        state.moving.is_disturbed = True
        for keyspace in databases.used():
            for number, count in enumerate(keyspace.moving_counts):
                if count and looked < _KEYS_PER_COMMAND:
                    looked += keyspace.table.count_in(number)
                    keyspace.remove_hidden(number)
                    yield count
                else:
                    left += count
    if not left:
        databases.set_moving(None)
    return [left, state.epoch]


def _hand_over(databases: Databases, table: SlotTable) -> None:
    """Reveal the imported keys or hide the exported ones, in constant time."""
    state = databases.migration
    moving = state.moving
    if moving is None or moving.is_hidden:
        databases.set_moving(None)
    else:
        moving.is_hidden = True
        databases.set_export(None)
        if state.group not in table.groups:
            databases.clear()
            for kind in STATE_KINDS.values():
                kind.clear(databases)
    for keyspace in databases.used():
        keyspace.report(HANDED_OVER)


def _adopt(databases: Databases, table: SlotTable) -> Incremental[Result]:
    state = databases.migration
    foreign = MovingSlots(bytes([1 - owned for owned in table.mask_of(state.group)]), True, 0)
    databases.set_moving(foreign)
    while foreign.counted < BUCKET_COUNT:
        yield from _count(databases, foreign)
    while state.moving is not None:
        yield from _sweep(databases)
    return []
