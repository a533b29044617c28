"""The part of the cluster's map that assigns slots to groups, and the commands that change it.

Slot tables are stored as `SlotTable.pack` returns them.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final

from msgspec import Meta

from rafter_kv.slot_table import Migration, SlotTable, initial_table, unpack_table
from rafter_kv.slots import SLOT_COUNT
from rafterd.cluster_map.layout import Group, MapRecord, NodeId, Uint64
from rafterd.multiraft.placement import GROWN_GROUPS_MAX
from rafterd.multiraft.settings import NODES_MAX

TEXT_LENGTH_MAX: Final = 1024

Slot = Annotated[int, Meta(ge=0, lt=SLOT_COUNT)]
Text = Annotated[str, Meta(max_length=TEXT_LENGTH_MAX)]
PackedTable = Annotated[bytes, Meta(max_length=16 * SLOT_COUNT)]
InitialMembers = Annotated[
    list[Annotated[list[NodeId], Meta(min_length=1, max_length=NODES_MAX)]],
    Meta(max_length=GROWN_GROUPS_MAX),
]
"""The initial members of consecutive groups, each with its preferred leader first."""


class Mode(IntEnum):
    """The sharding mode. The numbers are stored on disk."""

    FOUNDED = 0
    FIXED = 1
    AUTO = 2


class SpreadSlots(MapRecord, frozen=True, tag="spread"):
    """Spread the slots evenly over this many groups, and keep that layout."""

    groups: Group


class MoveSlots(MapRecord, frozen=True, tag="move"):
    """Move ranges of slots, both ends included, to a group, and keep that layout."""

    target: Group
    ranges: Annotated[list[tuple[Slot, Slot]], Meta(max_length=SLOT_COUNT)]


Goal = SpreadSlots | MoveSlots


class SetAutomatic(MapRecord, frozen=True, tag="auto"):
    """Let the sharding policy decide from now on."""


class CancelResharding(MapRecord, frozen=True, tag="cancel"):
    """Give up the goal, and abort the running migration unless it has committed."""


class EndGoal(MapRecord, frozen=True, tag="ended"):
    """Record that the goal is reached, or why it cannot be."""

    error: Text = ""


class CreateGroups(MapRecord, frozen=True, tag="groups"):
    """Create groups without slots, with numbers from `first` on."""

    first: Group
    members: InitialMembers


class StartMigration(MapRecord, frozen=True, tag="migrate"):
    """Start the migration that makes the table `after`."""

    source: Group
    target: Group
    after: PackedTable


class MigrationProgress(MapRecord, frozen=True, tag="migrated"):
    """A `MigrationReport`, as a message and as a command."""

    number: Uint64
    percent: Uint64 = 0
    copied_bytes: Uint64 = 0
    is_committed: bool = False
    is_over: bool = False
    error: Text = ""


class ForceTable(MapRecord, frozen=True, tag="table"):
    """Set the table, and drop the goal and the migration. Only for offline recovery."""

    table: PackedTable


OperatorCommand = Goal | SetAutomatic | CancelResharding
ShardingCommand = (
    OperatorCommand | EndGoal | CreateGroups | StartMigration | MigrationProgress | ForceTable
)


class MigrationRecord(MapRecord, frozen=True):
    """The stored form of a `Migration`. `is_for_goal`: it is a step toward the present goal."""

    source: Group
    target: Group
    before: PackedTable
    after: PackedTable
    is_cancelled: bool = False
    is_for_goal: bool = False

    def unpack(self) -> Migration:
        """Return the migration."""
        before, after = unpack_table(self.before), unpack_table(self.after)
        return Migration(self.source, self.target, before, after, self.is_cancelled)


class Sharding(MapRecord, frozen=True):
    """The slot table, the groups created since bootstrap, and the resharding in progress.

    `version` is that of the map that last changed this record. `table` is empty until a migration
    commits. Entries of `created` never change. `error` says why the last goal or automatic
    migration failed. `number` is that of the running migration, or else of the next one. The last
    three fields count the migrations that are over.
    """

    version: Uint64 = 0
    mode: Mode = Mode.FOUNDED
    table: PackedTable = b""
    created: InitialMembers = []  # noqa: RUF012 - copied
    goal: Goal | None = None
    migration: MigrationRecord | None = None
    number: Uint64 = 1
    error: Text = ""
    completed: Uint64 = 0
    aborted: Uint64 = 0
    moved_bytes: Uint64 = 0

    @property
    def is_running(self) -> bool:
        """Whether slots are moving, or are about to."""
        return self.goal is not None or self.migration is not None

    def slot_table(self, initial_groups: int) -> SlotTable:
        """Return the table, given the number of groups at bootstrap."""
        return unpack_table(self.table) if self.table else initial_table(initial_groups)


NEVER_RESHARDED: Final = Sharding()
