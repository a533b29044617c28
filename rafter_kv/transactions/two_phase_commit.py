"""Have the groups execute the commands of a transaction: all of them atomically, or none.

A transaction is known here by its parts, one for each group that has something to do for it or a
key that the client watches.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_core.sessions.completion import deliver
from rafter_kv.data_commands.arguments import parse_integer
from rafter_kv.front_end.reply_slot import REPLY_LOST, CommandSource, Replies
from rafter_kv.front_end.transaction_lanes import StepResults, TakeResults
from rafter_kv.machine.steps import (
    ABORTED,
    BEHIND_SCRIPT,
    DECIDE,
    FINISH,
    HELD,
    HOLD,
    RESULT,
    TOGETHER,
    TRANSACTION,
    timing,
)
from rafter_kv.machine.wall_times import unit_of_result
from rafter_kv.results import OK, Result
from rafter_kv.state.databases import split_database

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import Groups

End: TypeAlias = Callable[[Result], None]
"""Takes the outcome of a transaction: OK, or the reply of an EXEC that has executed nothing.

That is an error, or CHANGED if a watched key has changed. Called exactly once, with OK only when
the results of all parts were delivered."""

_LIFETIME_MAX: Final = 1 << 32
"""Seconds, or milliseconds, that certainly make a valid deadline."""
_TRIES_MAX: Final = 16
SHARED_WAIT_MILLISECONDS: Final = 250
_SOUGHT_MILLISECONDS: Final = 1000
"""How long others begin at a group that has refused: to take what is behind it is in vain."""
TOO_MANY: Final = "-BUSY Too many transactions over several groups; nothing was executed"
_TOO_SLOW: Final = "-BUSY The transaction took too long to begin; nothing was executed"
NO_ANSWER: Final = "-CLUSTERDOWN No answer from the leader of a key's group; nothing was executed"


class GroupPart:
    """What one group does for a transaction.

    `commands` are in their order, with the prefixes of their databases, and `writes` tells which of
    them are writes. `watched` holds database, key and token of each key that the client watches in
    this group, one behind the other; there may be no commands then.
    """

    __slots__ = ("_positions", "_slots", "commands", "is_foreseen", "replans", "watched", "writes")

    def __init__(self) -> None:
        self.commands: list[list[bytes]] = []
        self.is_foreseen = True
        """Whether each command returns OK, whatever it finds."""
        self.replans = False
        """Whether the transaction ends with MOVED if the group's slots have changed."""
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

    def extend(self, other: GroupPart) -> None:
        """Append the commands and the watched keys of another transaction."""
        self.commands += other.commands
        self.is_foreseen = self.is_foreseen and other.is_foreseen
        self.writes += other.writes
        self.watched += other.watched
        self._slots += other._slots
        self._positions += other._positions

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
    is_shared: bool = False,
) -> None:
    """Execute a cross-group transaction; `parts` are by group.

    No part may depend on the values of another: see `rafter_kv.transactions` for those.

    `groups` are those of database 0, and take commands as they are in the parts. `source` is the
    connection, which executes nothing else until `end` is called.

    One that `is_shared` by unrelated clients soon gives up waiting for locks, and ends with -BUSY.
    """
    lane = groups.lanes.take()
    if lane:
        _Across(groups, lane, dict(parts), source, end, is_shared).begin()
    else:
        end(TOO_MANY)


class _Across:
    """One cross-group transaction in flight: see docs/internals/transactions.md.

    The group with the highest number is its coordinator group. The participants lock their keys,
    all at once if that is possible without waiting. Otherwise it waits for the first of those that
    have refused, while no group with a higher number locks keys for it: so no two transactions wait
    for each other. Then the rest is asked again.
    """

    __slots__ = (
        "_coordinator",
        "_end",
        "_expiry_ms",
        "_failure",
        "_freeing",
        "_holding",
        "_is_shared",
        "_is_timed",
        "_lane",
        "_lanes",
        "_number",
        "_others",
        "_parts",
        "_refused",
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
        is_shared: bool,
    ) -> None:
        self._lanes = groups.lanes
        self._is_shared = is_shared
        self._is_timed = self._lanes.has_timing()
        self._expiry_ms = 0
        """When the first watched key of the other groups expires; 0 for never."""
        self._lane = lane
        self._parts = parts
        self._source = source
        self._end: End | None = end
        self._coordinator = max(parts)
        self._others = sorted(parts)[:-1]
        self._number = 0
        self._holding: list[int] = []
        """Groups that lock keys, or may."""
        self._refused: list[int] = []
        self._failure: Result = None
        self._tries = 0
        # Steps that are not answered: those that have to be, and those that free keys.
        self._waiting = 0
        self._freeing = 0

    def begin(self) -> None:
        """Have the groups lock their keys."""
        self._number = self._lanes.new_number()
        self._holding = []
        self._failure = None
        self._tries += 1
        first = self._others[0]
        if self._lanes.now_ms() < self._lanes.sought_ms.get(first, 0) + _SOUGHT_MILLISECONDS:
            self._hold(first, may_wait=True)
        else:
            self._prepare_rest()

    def _prepare_rest(self) -> None:
        """Have all groups that do not lock their keys yet do so, without waiting for others.

        A single one may wait, since it is the last in order.
        """
        rest = [group for group in self._others if group not in self._holding]
        for group in rest:
            self._hold(group, may_wait=len(rest) == 1)

    def _hold(self, group: int, *, may_wait: bool) -> None:
        self._holding.append(group)
        self._waiting += 1
        may_not_wait = b"0" if may_wait else b"1"
        words = [HOLD, b"%d" % self._number, b"%d" % self._coordinator, may_not_wait, b"0"]
        self._submit(group, words, self._parts[group].commands, self._held)

    def _held(self, group: int, results: list[Result]) -> None:
        self._waiting -= 1
        outcome = results[0]
        if outcome == HELD:
            self._holding.remove(group)
            self._refused.append(group)
        elif outcome != OK:
            if self._failure is None:
                self._failure = outcome
            if not is_unknown(outcome):
                self._holding.remove(group)
        elif due_ms := self._time_in(results):
            self._expiry_ms = min(self._expiry_ms or due_ms, due_ms)
        if self._waiting:
            return
        refused, self._refused = self._refused, []
        if self._failure is not None:
            self._give_up(self._failure)
        elif refused:
            self._wait_for(min(refused))
        elif len(self._holding) < len(self._others):
            self._prepare_rest()
        else:
            self._decide(self._parts[self._coordinator].commands)

    def _wait_for(self, group: int) -> None:
        """Wait until a group can lock its keys, while none behind it in order does."""
        self._lanes.sought_ms[group] = self._lanes.now_ms()
        for later in [later for later in self._holding if later > group]:
            self._holding.remove(later)
            self._free(later)
        self._hold(group, may_wait=True)

    def _places_for_results(self, group: int) -> list[list[bytes]]:
        units = [unit_of_result(command) for command in self._parts[group].commands]
        return [[RESULT, b"%d" % unit] if unit else [RESULT] for unit in units]

    def _decide(self, commands: list[list[bytes]]) -> None:
        words = [DECIDE, *[b"%d" % number for number in (self._number, *self._others)]]
        self._submit(self._coordinator, words, commands, self._decided, self._expiry_ms)

    def _decided(self, coordinator: int, results: list[Result]) -> None:
        outcome = results[0]
        if is_unknown(outcome):
            # The leaders of the other groups will ask the coordinator group what has become of it.
            self._leave(outcome)
        elif outcome != OK:
            self._give_up(outcome)
        else:
            part = self._parts[coordinator]
            part.deliver(results[len(results) - len(part.commands) :])
            is_foreseen = all(self._parts[group].is_foreseen for group in self._others)
            for group in self._others:
                self._waiting += 1
                words = [FINISH, b"%d" % self._number, b"2" if is_foreseen else b"1"]
                places = [] if is_foreseen else self._places_for_results(group)
                self._submit(group, words, places, self._finished, self._time_in(results))
            if is_foreseen:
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
            part.deliver(results[len(results) - count :] if is_told else [REPLY_LOST] * count)
        if not self._waiting:
            if self._failure is None:
                self._lanes.forget(self._coordinator, self._number)
            if self._end is None:
                self._give_back_lane()
            else:
                self._leave(OK)

    def _give_up(self, outcome: Result) -> None:
        """Free the keys, since nothing was executed; try again if another was in the way."""
        for group in self._holding:
            self._free(group)
        if outcome == BEHIND_SCRIPT:
            self._tries = _TRIES_MAX if self._is_shared else 0
        if outcome in (ABORTED, BEHIND_SCRIPT) and self._tries < _TRIES_MAX:
            self.begin()
        elif is_unknown(outcome):  # of a HOLD: it may lock keys for a while, and no more
            self._leave(NO_ANSWER)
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
        """Let others have the lane, if the transaction is answered and no step in flight."""
        if self._end is None and not (self._waiting or self._freeing):
            self._lanes.give_back(self._lane)

    def _time_in(self, results: list[Result]) -> int:
        """Return the time that a step has returned, or 0."""
        time_ms = results[2] if self._is_timed else None
        return max(0, time_ms) if isinstance(time_ms, int) else 0

    def _submit(
        self,
        group: int,
        step: list[bytes],
        commands: list[list[bytes]],
        then: TakeResults,
        time_ms: int = 0,
    ) -> None:
        watched = [] if step[0] == FINISH else self._parts[group].watched
        head = [[TOGETHER, *watched], step]
        if self._is_timed:
            head.append(timing(time_ms, SHARED_WAIT_MILLISECONDS if self._is_shared else 0))
        slot = StepResults(self._source, group, len(head) + len(commands), then)
        self._lanes.submit(self._lane, group, head + commands, slot)


def _returns_ok(marked: list[bytes]) -> bool:
    """Return whether a command that is executed returns OK, whatever its keys hold.

    So does SET without a condition; of the options only a time to live is looked at.
    """
    _, command = split_database(marked)
    if command[0] == b"SET" and len(command) == 5:
        seconds = parse_integer(command[4]) if command[3].upper() in (b"EX", b"PX") else None
        return seconds is not None and 0 < seconds <= _LIFETIME_MAX
    if command[0] == b"MSET":
        return len(command) % 2 == 1
    return command[0] == b"SET" and len(command) == 3


def is_unknown(outcome: Result) -> bool:
    """Return whether a step may have been executed, or may be later."""
    return type(outcome) is str and outcome.startswith("-TIMEOUT")


class _Unit(Replies):
    """The results of a header and the commands behind it."""

    __slots__ = ("_end", "_part")

    def __init__(self, part: GroupPart, source: CommandSource, end: End) -> None:
        super().__init__(source, 1 + len(part.commands))
        self._part = part
        self._end = end

    def replans(self) -> bool:
        """See `Replies`."""
        return self._part.replans

    def complete(self) -> None:
        """Tell the outcome: that of the header, since all commands share it."""
        outcome = self.replies[0]
        if outcome == OK:
            self._part.deliver(self.replies[1:])
        self._end(outcome)
