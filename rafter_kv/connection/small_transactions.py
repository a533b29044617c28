"""Small transactions that write: they travel to their groups among other commands.

So they cost little more than the same commands without MULTI. For all others see
`rafter_kv.connection.execution`.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_kv.command_spec import CommandSpec, Routing
from rafter_kv.connection.command_order import CommandOrder
from rafter_kv.connection.shown_commands import show_commands
from rafter_kv.data_commands.table import DATA_COMMANDS
from rafter_kv.dispatch.splitter import ARGUMENTS_PER_PART_MAX
from rafter_kv.front_end.reply_slot import ReplySlot
from rafter_kv.machine.steps import TRANSACTION_COMMANDS_MAX
from rafter_kv.results import OK, is_error
from rafter_kv.slots import slot_of
from rafter_kv.state.databases import with_database
from rafter_kv.transactions.two_phase_commit import execute_among_others

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.front_end.queued_commands import QueuedCommands

_BYTES_MAX: Final = 32 << 10


def _fits(spec: CommandSpec) -> bool:
    """Tell whether a command may be in the log among others.

    A read there must give the same at all replicas, and be short: so are those that are fast.
    """
    return (spec.is_write or "fast" in spec.flags) and spec.routing in _ARGUMENTS_MAX


_ARGUMENTS_MAX: Final = {Routing.KEY: ARGUMENTS_PER_PART_MAX, Routing.SPLIT_SUM: 2}
"""How many there may be with the name, for commands that then have one key."""
_FITTING: Final[dict[bytes, tuple[int, int, bool]]] = {
    name: (spec.first_key, _ARGUMENTS_MAX[spec.routing], spec.is_write)
    for name, spec in DATA_COMMANDS.items()
    if _fits(spec)
}
"""By name the position of the key, how many arguments there may be, and whether it writes."""


def is_small(queued: QueuedCommands) -> bool:
    """Tell whether a transaction is one of these, whatever the groups of its keys."""
    if queued.small_count == len(queued.commands):
        return True
    if len(queued.commands) > TRANSACTION_COMMANDS_MAX or queued.size_bytes > _BYTES_MAX:
        return False
    has_writes = False
    for command in queued.commands:
        fitting = _FITTING.get(command[0])
        if fitting is None or len(command) > fitting[1]:
            return False
        has_writes = has_writes or fitting[2]
    queued.small_count = len(queued.commands) if has_writes else -1
    return has_writes


def submit_small(
    connection: ClientConnection,
    queued: QueuedCommands,
    slot: ReplySlot,
    position: int,
    order: CommandOrder | None,
) -> bool:
    """Submit a transaction if it `is_small`, and has one group or joins a run; tell if so.

    The reply of EXEC goes into `slot` later.
    """
    if not is_small(queued):
        return False
    commands, group_by_slot = queued.commands, connection.front_end.group_by_slot
    groups = [group_by_slot[slot_of(command[_FITTING[command[0]][0]])] for command in commands]
    group = groups[0]
    if order is None and any(other != group for other in groups):
        return False
    replies = _Replies(connection, len(commands), slot, position)
    replies.requests = commands
    for at, command in enumerate(commands):
        replies.note(at, command[0])
    if order is not None:
        order.add_header(group, len(commands), replies)
        for at, command in enumerate(commands):
            order.add(groups[at], command, True, replies, at)
        return True
    if connection.database:
        commands = [with_database(connection.database, command) for command in commands]
    execute_among_others(connection.front_end, group, commands, replies)
    return True


class _Replies(ReplySlot):
    """The replies to the commands, and behind them that of the whole."""

    __slots__ = ("_position", "_slot", "_source")

    def __init__(
        self, connection: ClientConnection, count: int, slot: ReplySlot, position: int
    ) -> None:
        super().__init__(connection, count + 1, 0)
        self.began_seconds = slot.began_seconds
        self.database = connection.database
        self._source = connection
        self._slot = slot
        self._position = position

    def complete(self) -> None:
        """Answer EXEC."""
        reply = self.replies.pop()
        if reply == OK:
            results = self.replies
            self.has_errors = any(map(is_error, results))
            connection, now_seconds = self._source, monotonic()
            if connection.front_end.clients.statistics.count(self, now_seconds):
                show_commands(connection, self, now_seconds)
            reply = results
        deliver((self._slot,), (self._position,), (reply,))
