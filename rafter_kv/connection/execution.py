"""EXEC: from the queued commands to their replies.

The commands are dispatched as those of a connection are, but to `RecordedGroups`: so each finds its
groups in the usual way, and in the end it is known what each group has to do. The groups do that
together or not at all. Then the connection answers the commands that are about itself.

If a command may use the values of several groups, all data commands become a job of the coordinator
instead. So do scripts beside PUBLISH: their messages come back here, since only those that one
shard sends stay in order.
"""

from __future__ import annotations

from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.batch import COMMANDS_MAX
from rafter_core.sessions.completion import deliver
from rafter_kv.command_spec import Trait
from rafter_kv.connection.command_order import CommandOrder
from rafter_kv.connection.sampled_commands import sample_transaction
from rafter_kv.connection.shown_commands import show_commands
from rafter_kv.connection.small_transactions import submit_small
from rafter_kv.connection.tracked_commands import track
from rafter_kv.data_commands.rename import parse_database
from rafter_kv.data_commands.scripts import RUNNING_SCRIPTS, SOURCE
from rafter_kv.data_commands.table import DATA_COMMANDS, names_with
from rafter_kv.dispatch.other_database import OtherDatabase
from rafter_kv.dispatch.splitter import scatter, submit_run
from rafter_kv.front_end.jobs import Job, Step
from rafter_kv.front_end.message_hub import CHANNEL_KINDS
from rafter_kv.front_end.reply_slot import PENDING, CommandSource, ReplySlot
from rafter_kv.machine.effects import MESSAGES
from rafter_kv.resp.reply_encoding import Encoder
from rafter_kv.results import CHANGED, CROSS_SLOT, NO_ARRAY, OK, CommandError, Result, is_error
from rafter_kv.script_requests import EFFECTS_LEVEL
from rafter_kv.server_commands.local_command import find_subcommand
from rafter_kv.server_commands.revocation import recheck, revoked_commands
from rafter_kv.server_commands.table import COMMANDS
from rafter_kv.slot_table import MOVED
from rafter_kv.slots import slot_of
from rafter_kv.state.databases import split_database
from rafter_kv.transactions.coordinator import commits_of
from rafter_kv.transactions.recorded_groups import RecordedGroups
from rafter_kv.transactions.two_phase_commit import execute_in_group

if TYPE_CHECKING:
    from rafter_core.slices import Work
    from rafter_kv.command_spec import CommandSpec
    from rafter_kv.connection.flow_control import FlowControl
    from rafter_kv.front_end.front_end import Groups
    from rafter_kv.front_end.key_waiter import KeyWaiter
    from rafter_kv.transactions.two_phase_commit import GroupPart

_ABORTED: Final = "-EXECABORT Transaction discarded because of: "
_MONITOR: Final = "-ERR MONITOR isn't allowed for DENY BLOCKING client"
_OF_ONE_REPLICA: Final = frozenset((b"MEMORY|USAGE",))
"""Reads whose results differ between replicas, and must not be in the log. The connection asks for
them behind the others."""
_MOVES: Final = frozenset(name for name in names_with(Trait.LIST_MOVE) if COMMANDS[name].blocking)
"""Commands that wait, and return one value: without any that is the null of a value."""


def execute_queued(connection: FlowControl, order: CommandOrder | None) -> Result:
    """Answer EXEC for a client whose commands were all queued."""
    queued, watched = connection.queued, connection.watched
    assert queued is not None, "see MULTI"
    connection.discard()
    commands = queued.commands
    forbidden = recheck(connection, [b"EXEC"], b"multi") if connection.is_checked else None
    if forbidden is not None:
        return f"{_ABORTED}NOPERM {forbidden.text}"
    revoked = revoked_commands(connection, commands) if queued.needs_check else None
    if not commands and not watched:
        return []
    sample_transaction(connection.front_end.clients.statistics.sampler, commands, watched)
    slot = connection.own_slot()
    connection.count_request(slot, queued.size_bytes)
    if connection.tracking is not None:
        allowed = [each for at, each in enumerate(commands) if not (revoked and at in revoked)]
        track(connection, allowed, is_transaction=True)
        if connection.tracking.has_keys:
            connection.hold_pushes()
    position = connection.current_position
    if watched or revoked or not submit_small(connection, queued, slot, position, order):
        Execution(connection, commands, slot, position).begin(watched, revoked)
    return PENDING


def run_handler(
    connection: FlowControl, spec: CommandSpec, command: list[bytes], slot: ReplySlot, position: int
) -> Result:
    """Run a server command. Its result may be PENDING, and is put into the slot later then."""
    handler = spec.handler
    assert handler is not None, "the caller has looked"
    connection.current_slot, connection.current_position = slot, position
    result = handler(connection, command)
    connection.current_slot = None
    return result


class Execution(CommandSource):
    """One transaction that is being executed. To its commands it is the connection.

    The connection is held only if later commands could overtake it.
    """

    __slots__ = (
        "_commands",
        "_connection",
        "_groups",
        "_has_effects",
        "_holds_connection",
        "_is_alone",
        "_is_held",
        "_is_keyless",
        "_is_over",
        "_is_planning",
        "_job",
        "_moves",
        "_own",
        "_planned",
        "_position",
        "_protocols",
        "_recorded",
        "_replies",
        "_revoked",
        "_slot",
        "_specs",
        "_table",
        "_watched",
    )

    def __init__(
        self,
        connection: FlowControl,
        commands: list[list[bytes]],
        slot: ReplySlot,
        position: int,
        is_alone: bool = False,
    ) -> None:
        """With `is_alone` it is a single command without MULTI, and the reply is its own."""
        super().__init__(connection.answers_for_shard)
        self.protocol = connection.protocol
        self.is_transaction = True
        self.listed_slots = connection.listed_slots
        self.expected_slots = connection.expected_slots
        self._connection = connection
        self._is_alone = is_alone
        self._commands = commands
        self._slot = slot
        self._position = position
        self._replies = ReplySlot(self, len(commands), 0)
        self._replies.waiting += 1  # until the connection has answered its own
        self._replies.requests = [*commands]
        self._replies.began_seconds = slot.began_seconds
        self._replies.database = connection.database
        self._recorded = RecordedGroups(connection.front_end)
        self._groups: Groups = self._recorded
        self._select(connection.database)
        self._specs: list[CommandSpec] = []
        front_end = connection.front_end
        self._table = front_end.table
        self._watched: dict[tuple[int, bytes], bytes] = {}
        self._revoked: dict[int, str] | None = None
        self._is_keyless = False  # whether a command is for whole groups, and cannot be rerouted
        self._has_effects = front_end.feature_level >= EFFECTS_LEVEL
        self._job: Job | None = None
        is_mixed = self._has_effects and _publishes_beside_scripts(commands)
        if is_mixed or any(map(front_end.coordinator.is_needed, commands)):
            self._job = Job(self._replies, connection.user, self._end)
            self._job.is_multi = not is_alone
            self._job.messages = {} if is_mixed else None
        self._own: list[int] = []  # the commands that the connection answers
        self._moves: list[int] = []
        self._planned = 0
        self._protocols: list[int] = []  # of the replies, if HELLO has changed it
        self._is_planning = False
        self._is_held = False
        self._is_over = False
        self._holds_connection = is_alone and connection.is_held

    # The plan: what each group has to do ------------------------------------------------------

    def begin(
        self, watched: dict[tuple[int, bytes], bytes], revoked: dict[int, str] | None = None
    ) -> None:
        """Execute the commands, unless one of the watched keys has changed.

        Those at the positions in `revoked` are answered with its errors instead.
        """
        recorded, self._watched, self._revoked = self._recorded, watched, revoked
        for (database, key), token in watched.items():
            part = recorded.part(recorded.group_by_slot[slot_of(key)])
            part.watched += [b"%d" % database, key, token]
        self._plan()
        is_across = len(recorded.parts) > 1 or self._job is not None
        if not self._is_over and (self._is_held or self._own or is_across or self._is_keyless):
            self._holds_connection = True
            self._connection.hold()

    def _plan(self) -> None:
        """Dispatch the commands from the next one on, and then execute them."""
        commands, replies = self._commands, self._replies
        self._is_planning = True
        while self._planned < len(commands) and not self._is_held:
            position = self._planned
            self._planned += 1
            command = commands[position]
            spec = find_subcommand(COMMANDS[command[0]], command)
            assert not isinstance(spec, str), "it was checked when it was queued"
            self._specs.append(spec)
            if self._revoked is not None and position in self._revoked:
                replies.note(position, b"")
                deliver((replies,), (position,), (self._revoked[position],))
                continue
            replies.note(position, spec.name)
            if self._is_own(spec):
                self._own.append(position)
                if spec.name == b"SELECT":
                    self._select_for(command)
            else:
                if spec.name in _MOVES:
                    self._moves.append(position)
                command[0] = spec.name
                self._is_keyless = self._is_keyless or spec.is_keyless
                if self._job is not None:
                    self._add_step(self._job, spec, command, position)
                elif self._has_effects and spec.group == "scripting" and spec.name != SOURCE:
                    submit_run(self._groups, self._connection.user, command, replies, position)
                else:
                    replies.waiting -= scatter(self._groups, spec, command, replies, position)
        self._is_planning = False
        if not self._is_held:
            self._submit()

    def _is_own(self, spec: CommandSpec) -> bool:
        """Tell whether the connection executes a command, after the groups have done theirs."""
        if spec.name not in DATA_COMMANDS:
            return True
        if self._has_effects and self._job is not None:
            return False
        if spec.handler is None:
            return spec.name in _OF_ONE_REPLICA
        # SCRIPT and FUNCTION keep their place wherever a script may follow.
        return not (self._has_effects and len(self._groups.groups) == 1)

    def _add_step(self, job: Job, spec: CommandSpec, command: list[bytes], position: int) -> None:
        try:
            if spec.blocking is not None:
                spec.blocking.timeout_seconds(command)
        except CommandError as error:
            deliver((self._replies,), (position,), (error.line,))
        else:
            job.steps.append(Step(self._groups.database, command, position))

    def _select_for(self, command: list[bytes]) -> None:
        try:
            self._select(parse_database(command[1]))
        except CommandError:
            """The connection answers with the error, and stays where it is."""

    def _select(self, database: int) -> None:
        recorded = self._recorded
        self._groups = OtherDatabase(recorded, database) if database else recorded

    def hold(self) -> None:
        """Dispatch no command behind the present one until `release`: it is being divided."""
        self._is_held = True

    def release(self) -> None:
        """Go on with the plan, if `hold` has stopped it."""
        if self._is_held:
            self._is_held = False
            if not self._is_planning:
                self._plan()

    def block(self, waiter: KeyWaiter, timeout_seconds: float | None) -> None:  # noqa: ARG002
        """Have a command try its keys once: in a transaction none waits."""
        if len(waiter.places) > 1:
            waiter.unblock(CROSS_SLOT)
        else:
            waiter.expire()

    def _submit(self) -> None:
        connection, recorded = self._connection, self._recorded
        parts, job = recorded.parts, self._job
        if job is not None and job.steps:
            job.watched = {group: part.watched for group, part in parts.items()}
            connection.when_first(partial(connection.front_end.coordinator.submit, job))
        elif connection.front_end.table is not self._table:
            self._restart()
        elif CROSS_SLOT in self._replies.replies:
            # Redis refuses such a command when it is queued.
            self._end(_ABORTED + CROSS_SLOT[1:])
        elif max(map(_size, parts.values()), default=0) >= COMMANDS_MAX:
            self._end(f"{_ABORTED}a group has more than {COMMANDS_MAX} commands to execute")
        elif not parts and any(spec.name in MESSAGES for spec in self._specs):
            connection.when_first(partial(self._end, OK))
        elif not parts:
            self._end(OK)
        elif len(parts) == 1:
            ((group, part),) = parts.items()
            part.replans = self._is_keyless
            execute_in_group(connection.front_end, group, part, connection, self._end)
            if not (self._own or self._is_keyless):
                self._release_connection()  # later commands get to the group behind it
        else:
            # Earlier commands are on other ways to the same groups.
            connection.when_first(self._submit_across)

    def _submit_across(self) -> None:
        connection = self._connection
        if connection.front_end.table is self._table:
            commits = commits_of(connection.front_end)
            commits.submit(self._recorded.parts, connection, self._end, False)
        else:
            self._restart()

    def _restart(self) -> None:
        """Plan again by a new slot table. Nothing was executed, and the connection is held."""
        commands = [[*split_database(command)[1]] for command in self._commands]
        for command in commands:
            command[0] = command[0].partition(b"|")[0]
        self._is_over = True
        self._forget()
        again = Execution(self._connection, commands, self._slot, self._position, self._is_alone)
        again._holds_connection = True
        again.begin(self._watched, self._revoked)

    # The end ----------------------------------------------------------------------------------

    def _end(self, outcome: Result) -> None:
        """Answer EXEC; see `rafter_kv.transactions.two_phase_commit.End`."""
        if outcome == MOVED:
            self._restart()
            return
        job = self._job
        if outcome == OK and job is not None and job.messages:
            self._connection.front_end.slices.begin(self._end_with_messages(job.messages))
            return
        self._is_over = True
        if outcome == OK:
            for position in self._own:
                self._answer_own(position)
            self._complete()
        else:
            self._deliver([NO_ARRAY] if outcome == CHANGED else outcome)
        self._release_connection()

    def _end_with_messages(self, messages: dict[int, list[list[bytes]]]) -> Work:
        """Do as `_end`, and send the messages of each script between the commands around it."""
        hub = self._connection.front_end.messages
        for position in sorted([*self._own, *messages]):
            if position not in messages:
                self._answer_own(position)
                continue
            for name, channel, message in messages.pop(position):
                hub.tell(channel, message, CHANNEL_KINDS[name])
                yield 1
        self._is_over = True
        self._complete()
        self._release_connection()

    def _release_connection(self) -> None:
        if self._holds_connection:
            self._holds_connection = False
            self._connection.release()

    def _answer_own(self, position: int) -> None:
        """Run a command that is about the connection. Only messages outlive a lost client."""
        connection, replies = self._connection, self._replies
        command, spec = self._commands[position], self._specs[position]
        if connection.is_lost and spec.name not in MESSAGES:
            replies.waiting -= 1
            return
        result: Result = _MONITOR
        if spec.name != b"MONITOR":
            protocol = connection.protocol
            result = run_handler(connection, COMMANDS[command[0]], command, replies, position)
            if connection.protocol != protocol:
                self._change_protocol(position, protocol)
        if result is not PENDING:
            replies.replies[position] = result
            replies.waiting -= 1

    def _complete(self) -> None:
        """Answer EXEC once all replies are there. The connection has run its own commands."""
        connection, replies = self._connection, self._replies
        if self._own and not self._holds_connection:
            # What follows goes by what these commands have set.
            connection.current_slot, connection.current_position = self._slot, self._position
            connection.pause_commands()
        replies.waiting -= 1
        if not replies.waiting:
            replies.complete()

    def _change_protocol(self, position: int, old: int) -> None:
        """Have the replies from a position on encoded in the present version."""
        count = len(self._commands)
        self._protocols = self._protocols or [old] * count
        self._protocols[position:] = [self._connection.protocol] * (count - position)

    def slot_completed(self, slot: ReplySlot) -> None:
        """Answer EXEC with the replies to all commands."""
        results = slot.replies
        if self._is_alone:
            self._deliver(results[0])
            return
        for position in self._moves:
            if results[position] == [NO_ARRAY]:
                results[position] = None
        slot.has_errors = any(map(is_error, results))
        self._count(slot)
        protocols = self._protocols or [self.protocol] * len(results)
        self._deliver(Encoder.of_array(len(results), results, protocols))

    def _count(self, slot: ReplySlot) -> None:
        """Count the commands as those of a connection are, and show them to who watches."""
        connection, now_seconds = self._connection, monotonic()
        if connection.front_end.clients.statistics.count(slot, now_seconds):
            show_commands(connection, slot, now_seconds)

    def _deliver(self, reply: Result) -> None:
        self._forget()
        deliver((self._slot,), (self._position,), (reply,))

    def _forget(self) -> None:
        # The places of the results refer to this object: leave no cycle with them.
        self._replies.source = self._replies.connection = _Nobody(False)
        self._recorded.parts = {}
        self._job = None


class _Nobody(CommandSource):
    """Wants no replies."""

    __slots__ = ()

    def slot_completed(self, slot: ReplySlot) -> None:
        """Drop them."""


def _publishes_beside_scripts(commands: list[list[bytes]]) -> bool:
    names = {command[0] for command in commands}
    return not (names.isdisjoint(MESSAGES) or names.isdisjoint(RUNNING_SCRIPTS))


def _size(part: GroupPart) -> int:
    return len(part.commands)
