"""Have the groups execute the commands of a transaction: all of them at one moment, or none.

A transaction is known here by its parts, one for each group that has something to do for it or a
key that the client watches.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_kv.data_commands.arguments import parse_integer
from rafter_kv.front_end.reply_slot import CommandSource, Replies, deliver
from rafter_kv.front_end.transaction_lanes import StepResults, TakeResults
from rafter_kv.machine.steps import (
    ABORTED,
    DECIDE,
    FINISH,
    HELD,
    HOLD,
    OTHER,
    RESULT,
    TOGETHER,
    TRANSACTION,
)
from rafter_kv.machine.wall_times import unit_of_result
from rafter_kv.results import OK, Result
from rafter_kv.several_groups.joint_commands import BYTES_PER_SECOND, brought_bytes, has_gaps
from rafter_kv.state.databases import without_mark
from rafter_kv.state.transactions import hold_seconds, with_hold_seconds

if TYPE_CHECKING:
    from rafter_core.slices import Work
    from rafter_kv.front_end.front_end import Groups
    from rafter_kv.several_groups.joint_commands import JointCommands
    from rafter_kv.several_groups.joint_names import Brought, Place

End: TypeAlias = Callable[[Result], None]
"""Takes the outcome of a transaction: OK, or the reply of an EXEC that has executed nothing.

That is an error, or CHANGED if a watched key has changed. Called exactly once, with OK only when
the results of all parts were delivered."""

_LIFETIME_MAX: Final = 1 << 32
"""Seconds, or milliseconds, that certainly make a valid deadline."""
_TRIES_MAX: Final = 16
"""Of a transaction that needs its keys for a second; longer ones have fewer."""
_SOUGHT_MILLISECONDS: Final = 1000
"""How long others begin at a group that has refused: to take what is behind it is in vain."""
_KEYS_MAX: Final = 1000
"""Keys that joint commands may ask for one after the other, as a script does."""
_MORE_KEYS: Final = "-ERR The keys that the command needs change too often; nothing was executed"
_TOO_MANY_KEYS: Final = "-ERR The command needs too many keys of other groups; nothing was executed"
_TOO_LARGE: Final = (
    "-ERR The values are too large to travel between groups: give the keys the same {tag}, or "
    "raise peer.frame_bytes_max; nothing was executed"
)
_LARGEST_MAX: Final = 4
"""A shard works on as many bytes at a time as so many transactions may have."""
_TOO_MANY: Final = "-BUSY Too many transactions over several groups; nothing was executed"
_TOO_SLOW: Final = "-BUSY The transaction took too long to begin; nothing was executed"
_NOT_HELD: Final = "-CLUSTERDOWN No answer from the leader of a key's group; nothing was executed"
_REPLY_LOST: Final = "-TIMEOUT The transaction was executed, but this reply is lost"


class GroupPart:
    """What one group does for a transaction.

    `commands` are in their order, with the marks of their databases, and `writes` tells which of
    them are writes. `watched` holds database, key and token of each key that the client watches in
    this group, one behind the other; there may be no commands then.
    """

    __slots__ = ("_positions", "_slots", "commands", "is_foreseen", "watched", "writes")

    def __init__(self) -> None:
        self.commands: list[list[bytes]] = []
        self.is_foreseen = True
        """Whether each command returns OK, whatever it finds."""
        self.writes: list[bool] = []
        self.watched: list[bytes] = []
        self._slots: list[Replies] = []
        self._positions: list[int] = []

    def add(self, command: list[bytes], is_write: bool, slot: Replies, position: int) -> None:
        """Append a command whose result belongs into a position of a slot."""
        self.commands.append(command)
        self.is_foreseen = self.is_foreseen and _returns_ok(command)
        self.writes.append(is_write)
        self._slots.append(slot)
        self._positions.append(position)

    def header(self) -> list[bytes]:
        """Return the command that the group gets before the others: see `TOGETHER`."""
        return [TOGETHER, *self.watched]

    def deliver(self, results: list[Result]) -> None:
        """Put the result of each command into its place. Once, if the transaction is executed."""
        deliver(self._slots, self._positions, results)


def execute_in_group(
    groups: Groups, group: int, part: GroupPart, source: CommandSource, end: End
) -> None:
    """Execute a transaction of one group, as one entry of its log, or by one look at its state."""
    unit = _Unit(part, source, end)
    # With a write, the reads are in the log as well: then they see the same if the batch is sent
    # again.
    groups.submit_together(group, [part.header(), *part.commands], any(part.writes), unit, 0)


def execute_among_others(
    groups: Groups, group: int, commands: list[list[bytes]], replies: Replies
) -> None:
    """Execute a small transaction of one group, as a part of the next batch: see `TRANSACTION`.

    Some of the commands write, and the others are short reads that all replicas answer alike.
    Behind the results `replies` get OK, or why nothing was executed.
    """
    count = len(commands)
    groups.submit(group, [TRANSACTION, b"%d" % count], True, replies, count)
    for position, command in enumerate(commands):
        groups.submit(group, command, True, replies, position)


def execute_across(
    groups: Groups,
    parts: Mapping[int, GroupPart],
    source: CommandSource,
    end: End,
    joint: JointCommands | None = None,
) -> None:
    """Execute a transaction of several groups; `parts` are by group.

    `joint` commands need keys of several groups; there is a part for each of these.

    `groups` are those of database 0, and take commands as they are in the parts. `source` is the
    connection, which executes nothing else until `end` is called.
    """
    lane = groups.lanes.take()
    if lane:
        _Across(groups, lane, dict(parts), source, end, joint).begin()
    else:
        end(_TOO_MANY)


class _Across:
    """One transaction of several groups under way: see docs/transactions.md.

    The group with the highest number is its home. The others hold their keys, all at once if that
    is possible without waiting. Otherwise it waits for the first of those that have refused, while
    no group with a higher number holds keys for it: so no two transactions wait for each other.
    Then the rest is asked again. With joint commands home holds keys as well, since their values
    are needed before it can decide; and each group may be asked to hold more, without waiting.
    """

    __slots__ = (
        "_brought",
        "_chance",
        "_changes",
        "_end",
        "_extended",
        "_failure",
        "_freeing",
        "_groups",
        "_holders",
        "_holding",
        "_home",
        "_joint",
        "_keys_asked",
        "_lane",
        "_lanes",
        "_number",
        "_others",
        "_parts",
        "_refused",
        "_seconds",
        "_source",
        "_tries",
        "_waiting",
    )

    def __init__(
        self,
        groups: Groups,
        lane: int,
        parts: dict[int, GroupPart],
        source: CommandSource,
        end: End,
        joint: JointCommands | None,
    ) -> None:
        self._groups = groups
        self._lanes = groups.lanes
        self._lane = lane
        self._parts = parts
        self._source = source
        self._end: End | None = end
        self._joint = joint
        self._brought: dict[Place, Brought] = {}
        self._changes: dict[int, list[list[bytes]]] = {}
        """By group, what the joint commands have made of its keys."""
        self._others: list[int] = []
        self._home = 0
        self._holders: list[int] = []
        self._number = 0
        # The same in each run of the joint commands: they then want the same keys again.
        self._chance = 0
        self._holding: list[int] = []
        """Groups that hold keys, or may."""
        self._extended: set[int] = set()
        """Those of them that are asked to hold more."""
        self._refused: list[int] = []
        self._failure: Result = None
        self._tries = 0
        self._seconds = 1  # for which it needs its keys
        self._keys_asked = 0
        # Steps that are not answered: those that have to be, and those that free keys.
        self._waiting = 0
        self._freeing = 0

    def begin(self) -> None:
        """Have the groups hold their keys."""
        self._number = with_hold_seconds(self._lanes.new_number(), self._seconds)
        self._chance = self._chance or self._number >> 24
        self._holding = []
        self._brought = {}
        self._failure = None
        self._tries += 1
        *self._others, self._home = sorted(self._parts)
        self._holders = self._others if self._joint is None else [*self._others, self._home]
        first = self._holders[0]
        if self._lanes.now_ms() < self._lanes.sought_ms.get(first, 0) + _SOUGHT_MILLISECONDS:
            self._hold(first, may_wait=True)
        else:
            self._hold_rest()

    def _hold_rest(self) -> None:
        """Have all groups that do not hold their keys yet do so, without waiting for others.

        A single one may wait, since it is the last in order.
        """
        rest = [group for group in self._holders if group not in self._holding]
        for group in rest:
            self._hold(group, may_wait=len(rest) == 1)

    def _hold(self, group: int, *, may_wait: bool) -> None:
        if group in self._holding:
            self._extended.add(group)
        else:
            self._holding.append(group)
        self._waiting += 1
        reads = [] if self._joint is None else self._joint.reads(group, self._brought)
        may_not_wait = b"0" if may_wait else b"1"
        words = [HOLD, b"%d" % self._number, b"%d" % self._home, may_not_wait, b"%d" % len(reads)]
        self._submit(group, words, [*reads, *self._parts[group].commands], self._held)

    def _held(self, group: int, results: list[Result]) -> None:
        self._waiting -= 1
        outcome = results[0]
        if outcome == HELD and group not in self._extended:
            self._holding.remove(group)
            self._refused.append(group)
        elif outcome != OK:
            if self._failure is None or self._failure == HELD:
                self._failure = outcome
            if not _is_unknown(outcome) and group not in self._extended:
                self._holding.remove(group)
        elif self._joint is not None:
            self._joint.take_values(group, results[2:], self._brought)
        if self._waiting:
            return
        refused, self._refused, self._extended = self._refused, [], set()
        if self._failure is not None:
            self._give_up(self._failure)
        elif refused:
            self._wait_for(min(refused))
        elif len(self._holding) < len(self._holders):
            self._hold_rest()
        elif self._joint is None:
            self._decide(self._parts[self._home].commands)
        else:
            self._execute(self._joint)

    def _wait_for(self, group: int) -> None:
        """Wait until a group can hold its keys, while none behind it in order does."""
        self._lanes.sought_ms[group] = self._lanes.now_ms()
        for later in [later for later in self._holding if later > group]:
            self._holding.remove(later)
            self._free(later)
            if self._joint is not None:
                for place in self._joint.keys.get(later, ()):
                    self._brought.pop(place, None)
        self._hold(group, may_wait=True)

    def _bring_more(self, joint: JointCommands) -> None:
        """Have the groups hold the further keys too that the commands have asked for."""
        if self._keys_asked == _KEYS_MAX:
            self._give_up(_MORE_KEYS)
            return
        self._keys_asked += 1
        groups = joint.groups_to_ask(self._brought)
        for group in groups:
            if group not in self._parts:
                self._parts[group] = GroupPart()
                self._others.append(group)
                self._holders.append(group)
        if joint.needs_all_keys:  # for which a group that holds some has to begin anew
            self._give_up(HELD)
            return
        for group in groups:
            self._hold(group, may_wait=False)

    def _execute(self, joint: JointCommands) -> None:
        """Begin to execute the joint commands, if there is room and time for their values."""
        lanes, size_bytes = self._lanes, brought_bytes(self._brought)
        seconds = 1 + size_bytes // BYTES_PER_SECOND
        if size_bytes > lanes.bytes_max or has_gaps(self._brought):
            self._give_up(_TOO_LARGE)
        elif lanes.executing_bytes + size_bytes > _LARGEST_MAX * lanes.bytes_max:
            self._give_up(_TOO_MANY)
        elif hold_seconds(with_hold_seconds(1, seconds)) > hold_seconds(self._number):
            self._seconds = seconds
            self._give_up(HELD)  # to begin anew, with keys that are held for longer
        else:
            lanes.executing_bytes += size_bytes
            self._groups.slices.begin(self._execute_in_slices(joint, size_bytes))

    def _execute_in_slices(self, joint: JointCommands, size_bytes: int) -> Work:
        """Execute the joint commands, and have home decide for what they have changed."""
        lanes, let_go = self._lanes, self._groups.slices.let_go
        changes = yield from joint.execute(self._brought, lanes.now_ms(), self._chance, let_go)
        lanes.executing_bytes -= size_bytes
        if joint.is_too_large:
            self._give_up(_TOO_MANY_KEYS)
            return
        if changes is None:
            self._bring_more(joint)
            return
        self._changes = changes
        commands = self._results_and_changes(self._home)
        for group in self._others:
            commands += [[OTHER, b"%d" % group], *changes.get(group, ())]
        if sum([len(word) for command in commands for word in command]) > lanes.bytes_max:
            self._give_up(_TOO_LARGE)
        else:
            self._decide(commands)

    def _results_and_changes(self, group: int) -> list[list[bytes]]:
        """Return what a group gets that has held its keys: places for results, and changes."""
        units = [unit_of_result(command) for command in self._parts[group].commands]
        places = [[RESULT, b"%d" % unit] if unit else [RESULT] for unit in units]
        return [*places, *self._changes.get(group, ())]

    def _decide(self, commands: list[list[bytes]]) -> None:
        words = [DECIDE, *[b"%d" % number for number in (self._number, *self._others)]]
        self._submit(self._home, words, commands, self._decided)

    def _decided(self, home: int, results: list[Result]) -> None:
        outcome = results[0]
        if _is_unknown(outcome):
            # The leaders of the other groups will ask home what has become of it.
            self._leave(outcome)
        elif outcome != OK:
            self._give_up(outcome)
        else:
            if self._joint is not None:
                self._joint.deliver()
            part = self._parts[home]
            part.deliver(results[2 : 2 + len(part.commands)])
            is_foreseen = all(self._parts[group].is_foreseen for group in self._others)
            for group in self._others:
                self._waiting += 1
                words = [FINISH, b"%d" % self._number, b"2" if is_foreseen else b"1"]
                self._submit(group, words, self._results_and_changes(group), self._finished)
            if not self._others:  # joint commands that needed the keys of one group only
                self._lanes.forget(self._home, self._number)
                self._leave(OK)
            elif is_foreseen:
                # It is executed, and nobody sees the keys of the others before they have finished.
                for group in self._others:
                    self._parts[group].deliver([OK] * len(self._parts[group].commands))
                self._leave(OK)

    def _finished(self, group: int, results: list[Result]) -> None:
        self._waiting -= 1
        part, outcome = self._parts[group], results[0]
        if outcome != OK:
            self._failure = outcome
        if self._end is not None:
            is_told = outcome == OK
            count = len(part.commands)
            part.deliver(results[2 : 2 + count] if is_told else [_REPLY_LOST] * count)
        if not self._waiting:
            if self._failure is None:
                self._lanes.forget(self._home, self._number)
            if self._end is None:
                self._give_back_lane()
            else:
                self._leave(OK)

    def _give_up(self, outcome: Result) -> None:
        """Free the keys, since nothing was executed; try again if another was in the way."""
        for group in self._holding:
            self._free(group)
        if outcome == HELD or (outcome == ABORTED and self._tries * self._seconds < _TRIES_MAX):
            if outcome == ABORTED and self._joint is not None:
                self._seconds *= 2  # many keys take longer than their bytes say
            self.begin()
        elif _is_unknown(outcome):  # of a HOLD: it may hold keys for a while, and no more
            self._leave(_NOT_HELD)
        else:
            self._leave(_TOO_SLOW if outcome == ABORTED else outcome)

    def _free(self, group: int) -> None:
        self._freeing += 1
        self._submit(group, [FINISH, b"%d" % self._number, b"0"], [], self._freed)

    def _freed(self, _group: int, _results: list[Result]) -> None:
        self._freeing -= 1
        self._give_back_lane()

    def _leave(self, outcome: Result) -> None:
        end, self._end = self._end, None
        assert end is not None, "a transaction ends once"
        self._give_back_lane()
        end(outcome)

    def _give_back_lane(self) -> None:
        """Let others have the lane, if the transaction is answered and no step under way."""
        if self._end is None and not (self._waiting or self._freeing):
            self._lanes.give_back(self._lane)

    def _submit(
        self, group: int, step: list[bytes], commands: list[list[bytes]], then: TakeResults
    ) -> None:
        # With joint commands home has looked at the watched keys when it held them.
        is_checked = step[0] == FINISH or (step[0] == DECIDE and self._joint is not None)
        watched = [] if is_checked else self._parts[group].watched
        slot = StepResults(self._source, group, 2 + len(commands), then)
        self._lanes.submit(self._lane, group, [[TOGETHER, *watched], step, *commands], slot)


def _returns_ok(marked: list[bytes]) -> bool:
    """Tell whether a command that is executed returns OK, whatever its keys hold.

    So does SET without a condition; of the options only a time to live is looked at.
    """
    _, command = without_mark(marked)
    if command[0] == b"SET" and len(command) == 5:
        seconds = parse_integer(command[4]) if command[3].upper() in (b"EX", b"PX") else None
        return seconds is not None and 0 < seconds <= _LIFETIME_MAX
    if command[0] == b"MSET":
        return len(command) % 2 == 1
    return command[0] == b"SET" and len(command) == 3


def _is_unknown(outcome: Result) -> bool:
    """Tell whether a step may have been executed, or may be later."""
    return type(outcome) is str and outcome.startswith("-TIMEOUT")


class _Unit(Replies):
    """The results of a header and the commands behind it."""

    __slots__ = ("_end", "_part")

    def __init__(self, part: GroupPart, source: CommandSource, end: End) -> None:
        super().__init__(source, 1 + len(part.commands))
        self._part = part
        self._end = end

    def complete(self) -> None:
        """Tell the outcome: that of the header, since all commands share it."""
        outcome = self.replies[0]
        if outcome == OK:
            self._part.deliver(self.replies[1:])
        self._end(outcome)
