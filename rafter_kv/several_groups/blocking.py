"""Commands that wait for keys: BLPOP and its like.

Such a command first tells the leaders of its keys that it waits. The leader calls it when a key is
ready, at once or later, and it then tries: it sends the command itself to the group, where it does
what it can at that moment and never waits. An empty answer lets it wait on. So a command that waits
costs no entry in the log, and one that was called and goes away leaves the keys as they are.

Keys may lie in several groups: then one group is tried at a time. The first is that with the
earliest key that is ready, so nothing is tried before the groups of earlier keys have answered. If
the client has gone when the answer to a try comes, what was taken is put back.
"""

from __future__ import annotations

from itertools import chain, takewhile
from typing import TYPE_CHECKING

from rafter_kv.command_spec import NO_WAIT, CommandSpec
from rafter_kv.front_end.jobs import Job, Step
from rafter_kv.front_end.key_waiter import AwaitedKeys, KeyWaiter
from rafter_kv.front_end.reply_slot import CommandSource, Replies, deliver
from rafter_kv.results import BY_KEY, NO_ARRAY, CommandError, Result, is_error
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import Groups
    from rafter_kv.front_end.reply_slot import ReplySlot


class BlockedCommand(KeyWaiter):
    """One command that waits. Its connection executes nothing else meanwhile."""

    __slots__ = (
        "_blocking",
        "_called",
        "_command",
        "_commands",
        "_groups",
        "_is_ended",
        "_is_expired",
        "_is_trying",
        "_parts",
        "_position",
        "_queued",
        "_silent",
        "_slot",
        "_spec",
        "_tried",
    )

    def __init__(
        self,
        groups: Groups,
        spec: CommandSpec,
        command: list[bytes],
        slot: ReplySlot,
        position: int,
        parts: dict[int, list[bytes]],
    ) -> None:
        super().__init__()
        assert spec.blocking is not None
        self._blocking = spec.blocking
        self._groups = groups
        self._spec = spec
        self._command = command
        self._slot = slot
        self._position = position
        self._parts = parts
        self._commands = {group: self._part_for(keys) for group, keys in parts.items()}
        """What each group is tried with."""
        self._called: dict[int, None] = {}
        self._queued: set[int] = set()
        self._silent: set[int] = set()  # groups that have yet to say whether a key is ready
        self._is_trying = False
        self._is_expired = False
        self._is_ended = False
        self._tried = 0  # the group of the last try
        self.places = {
            group: AwaitedKeys(group, groups.database, self._blocking.kind, keys, [])
            for group, keys in parts.items()
        }

    @property
    def reads_values(self) -> bool:
        """Whether it looks into what a try brings: it puts that back if the client has gone."""
        return self._is_ended

    def _part_for(self, keys: list[bytes]) -> list[bytes]:
        """Return the command for these of its keys, if it can be divided, otherwise the whole."""
        if self._blocking.is_divisible:
            return [self._command[0], *keys, self._command[-1]]
        return self._command

    # Called by `KeyWaits` ---------------------------------------------------------------------

    def call(self, group: int) -> None:
        """See `KeyWaiter`."""
        self._called[group] = None
        self._silent.discard(group)
        self._try()

    def queue(self, group: int) -> None:
        """See `KeyWaiter`."""
        self._queued.add(group)
        self._called.pop(group, None)
        self._silent.discard(group)
        self._try()

    def hurry(self) -> None:
        """See `KeyWaiter`."""
        self._silent.clear()
        self._try()

    # Called by the connection -----------------------------------------------------------------

    def begin(self) -> None:
        """See `KeyWaiter`."""
        if self._blocking.resume is not None:
            self._called.update(dict.fromkeys(self._parts))
            self._try()
            return
        self._silent.update(self._parts)
        for group in self._parts:
            if not self._is_ended:
                self._groups.key_waits.begin(self, group)

    def expire(self) -> None:
        """Answer with nothing, since the time is over; but for a group that has not answered."""
        self._is_expired = True
        if self._is_trying or self._is_ended:
            return
        silent = [group for group in self._parts if group not in self._queued]
        if silent:
            self._silent.clear()
            self._called.update(dict.fromkeys(silent))
            self._try()
        else:
            self._end([NO_ARRAY])

    def unblock(self, result: Result) -> bool:
        """See `KeyWaiter`."""
        if self._is_trying or self._is_ended:
            return False
        self._end(result)
        return True

    def abandon(self) -> None:
        """See `KeyWaiter`. What a try under way brings is put back."""
        if not self._is_ended:
            self._is_ended = True
            self._groups.key_waits.end(self)

    # One try ----------------------------------------------------------------------------------

    def _try(self) -> None:
        """Send the command to a group that has called, those of earlier keys first."""
        if self._is_trying or self._is_ended:
            return
        answered = takewhile(lambda group: group not in self._silent, self._parts)
        group = next((group for group in answered if group in self._called), None)
        if group is None:
            return
        del self._called[group]
        self._queued.discard(group)
        self._is_trying = True
        self._tried = group
        self._send(group, self._commands[group].copy(), _Attempt(self._slot.connection, self))

    def _send(self, group: int, command: list[bytes], attempt: _Attempt) -> None:
        self._groups.submit(group, command, self._spec.is_write, attempt, 0)

    def take_result(self, result: Result) -> None:
        """Take what a try has brought."""
        self._is_trying = False
        is_empty = type(result) is list and bool(result) and result[0] == NO_ARRAY
        if self._is_ended:
            if not is_empty:
                self._put_back(result)
            return
        if not is_empty:
            self._end(result)
            return
        assert type(result) is list
        place = self.places[self._tried]
        seen = [text for text in result[1:] if type(text) is bytes]
        self.places[self._tried] = place._replace(seen=seen)
        if self._blocking.resume is not None:
            command = self._commands[self._tried]
            self._commands[self._tried] = self._blocking.resume(command, seen)
        if self._is_expired:
            self._queued.add(self._tried)
            self.expire()
            return
        self._groups.key_waits.begin(self, self._tried)
        self._try()

    def _put_back(self, result: Result) -> None:
        if is_error(result):
            return
        for command in self._blocking.restore(self._command, result):
            group = self._groups.group_by_slot[slot_of(command[1])]
            self._groups.submit(group, command, True, _Attempt(self._slot.connection, None), 0)

    def _end(self, result: Result) -> None:
        self._is_ended = True
        self._groups.key_waits.end(self)
        deliver((self._slot,), (self._position,), (result,))
        self._slot.connection.release()


class BlockedAcross(BlockedCommand):
    """BLMOVE between two groups, and BLMPOP of keys in several: each try is a transaction."""

    __slots__ = ()

    def _send(self, _group: int, command: list[bytes], attempt: _Attempt) -> None:
        job = Job(attempt)
        job.steps.append(Step(self._groups.database, command, 0))
        self._groups.coordinator.submit(job)


class BlockedReading(BlockedCommand):
    """XREAD and XREADGROUP of streams in several groups, each of which reads its own.

    At first all are tried, and what they return becomes one answer.
    """

    __slots__ = ("_found", "_order")

    def __init__(
        self,
        groups: Groups,
        spec: CommandSpec,
        command: list[bytes],
        slot: ReplySlot,
        position: int,
        parts: dict[int, list[bytes]],
    ) -> None:
        self._order = spec.keys(command)
        self._found: list[tuple[bytes, Result]] = []
        super().__init__(groups, spec, command, slot, position, parts)

    @property
    def reads_values(self) -> bool:
        """See `BlockedCommand`: it joins the answers of several groups."""
        return True

    def _part_for(self, keys: list[bytes]) -> list[bytes]:
        count = len(self._order)  # and as many IDs behind the keys
        options, ids = self._command[: -2 * count], self._command[-count:]
        own = [at for at, key in enumerate(self._order) if key in keys]
        return [*options, *[self._order[at] for at in own], *[ids[at] for at in own]]

    def take_result(self, result: Result) -> None:
        """See `BlockedCommand`. Entries are kept until no other group is to be tried."""
        if type(result) is list and result[0] == BY_KEY and not self._is_ended:
            for key, entries in zip(result[1::2], result[2::2], strict=True):
                assert isinstance(key, bytes)
                self._found.append((key, entries))
            self._is_trying = False
            self._try()
        else:
            super().take_result(result)
        if self._found and not (self._is_trying or self._is_ended):
            self._end([])

    def _end(self, result: Result) -> None:
        if self._found:  # an error of another group will come again
            found = sorted(self._found, key=lambda pair: self._order.index(pair[0]))
            result = [BY_KEY, *chain.from_iterable(found)]
        super()._end(result)


class _Attempt(Replies):
    """Where the result of one try arrives."""

    __slots__ = ("_blocked",)

    def __init__(self, connection: CommandSource, blocked: BlockedCommand | None) -> None:
        super().__init__(connection, 1)
        self._blocked = blocked

    def reads_values(self) -> bool:
        """See `Replies`."""
        return self._blocked is not None and self._blocked.reads_values

    def complete(self) -> None:
        """Hand the result on."""
        if self._blocked is not None:
            self._blocked.take_result(self.replies[0])


def block(
    groups: Groups, spec: CommandSpec, command: list[bytes], slot: ReplySlot, position: int
) -> int:
    """Let a command wait for its keys; return 1 if it is answered already, with an error."""
    blocking = spec.blocking
    assert blocking is not None, "only such commands come here"
    try:
        timeout_seconds = blocking.timeout_seconds(command)
    except CommandError as error:
        slot.replies[position] = error.line
        return 1
    parts: dict[int, list[bytes]] = {}
    for key in spec.keys(command):
        parts.setdefault(groups.group_by_slot[slot_of(key)], []).append(key)
    if not parts:  # the operation says what is wrong with the command
        groups.submit(groups.groups[0], command, spec.is_write, slot, position)
        return 0
    if len(parts) > 1 and timeout_seconds == NO_WAIT:
        slot.connection.execute_alone(slot, position, command)
        return 0
    if len(parts) > 1 and blocking.resume is not None:
        reading = BlockedReading(groups, spec, command, slot, position, parts)
        slot.connection.block(reading, timeout_seconds)
        return 0
    if len(parts) > 1 and not blocking.is_divisible:
        if blocking.is_move:  # it waits for its first key alone
            (source, *_) = spec.keys(command)
            parts = {groups.group_by_slot[slot_of(source)]: [source]}
        across = BlockedAcross(groups, spec, command, slot, position, parts)
        slot.connection.block(across, timeout_seconds)
        return 0
    if timeout_seconds == NO_WAIT:
        groups.submit(next(iter(parts)), command, spec.is_write, slot, position)
        return 0
    blocked = BlockedCommand(groups, spec, command, slot, position, parts)
    slot.connection.block(blocked, timeout_seconds)
    return 0
