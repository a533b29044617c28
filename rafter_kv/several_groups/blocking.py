"""Commands that wait for keys: BLPOP and its like.

Such a command first tells the leaders of its keys that it waits. The leader calls it when a key is
ready, at once or later, and it then tries: it sends the command itself to the group, where it does
what it can at that moment and never waits. An empty answer lets it wait on. So a command that waits
costs no entry in the log, and one that was called and goes away leaves the keys as they are.

Keys may lie in several groups: then one group is tried at a time. The first is that with the
earliest key that is ready, so nothing is tried before the groups of earlier keys have answered. If
the client has gone when the answer to a try comes, what was taken is put back.

Streams in several groups are all tried at first, and their entries become one reply. For BLMOVE and
BLMPOP across groups each try is a transaction. When slots move, the command is divided anew and
registers with the new owners; it keeps its timeout, its age and the stream IDs that `$` stood for.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain, takewhile
from typing import TYPE_CHECKING

from rafter_kv.command_spec import NO_WAIT, CommandSpec
from rafter_kv.front_end.jobs import Job, Step
from rafter_kv.front_end.key_waiter import AwaitedKeys, KeyWaiter
from rafter_kv.front_end.reply_slot import CommandSource, Replies, deliver
from rafter_kv.results import BY_KEY, NO_ARRAY, CommandError, Result, is_error
from rafter_kv.slot_table import MOVED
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
        "_found",
        "_groups",
        "_is_across",
        "_is_ended",
        "_is_expired",
        "_is_trying",
        "_keys",
        "_parts",
        "_position",
        "_queued",
        "_silent",
        "_slot",
        "_spec",
        "_table",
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
        self._command = command.copy()
        self._keys = spec.keys(command)
        self._found: list[tuple[bytes, Result]] = []  # streams that have returned entries
        self._slot = slot
        self._position = position
        self._table = groups.table
        self._is_across = False
        self._parts = self._awaited(parts)
        self._called: dict[int, None] = {}
        self._queued: set[int] = set()
        self._silent: set[int] = set()  # groups that have yet to say whether a key is ready
        self._is_trying = False
        self._is_expired = False
        self._is_ended = False
        self._tried = 0  # the group of the last try
        self._set_places()

    @property
    def reads_values(self) -> bool:
        """Whether it looks into the result of a try, to put it back or to join it with others."""
        is_joined = len(self._parts) > 1 and self._blocking.resume is not None
        return self._is_ended or is_joined or bool(self._found)

    # The plan ---------------------------------------------------------------------------------

    def _awaited(self, parts: dict[int, list[bytes]]) -> dict[int, list[bytes]]:
        """Decide whether tries are transactions, and return the keys to wait for, by group."""
        blocking = self._blocking
        self._is_across = len(parts) > 1 and not blocking.is_divisible and blocking.resume is None
        if self._is_across and blocking.is_move:
            return _by_group(self._groups, self._keys[:1])
        return parts

    def _set_places(self) -> None:
        self.places = {
            group: AwaitedKeys(group, self._groups.database, self._blocking.kind, keys, [])
            for group, keys in self._parts.items()
        }

    def _is_outdated(self) -> bool:
        """Tell whether the table was replaced. A transaction is replanned as a whole instead."""
        return self._table is not self._groups.table and not self._slot.connection.is_transaction

    def _follow_keys(self) -> bool:
        """Adopt the current table. If keys have moved, leave all lines and return True."""
        if not self._is_outdated():
            return False
        self._table = self._groups.table
        read = {key for key, _ in self._found}
        parts = self._awaited(_by_group(self._groups, [k for k in self._keys if k not in read]))
        if parts == self._parts:
            return False
        self._groups.key_waits.end(self)
        self._parts = parts
        self._set_places()
        self._called.clear()
        self._queued.clear()
        self._silent.clear()
        return True

    def _part_for(self, group: int) -> list[bytes]:
        """Return the command for the keys in a group if it can be divided, otherwise the whole."""
        command, keys = self._command, self._parts[group]
        if self._blocking.is_divisible:
            return [command[0], *keys, command[-1]]
        if self._blocking.resume is None:
            return command.copy()
        ids = [command[at] for at in self._id_positions(group)]
        return [*command[: -2 * len(self._keys)], *keys, *ids]

    def _id_positions(self, group: int) -> list[int]:
        """Return where the command has the IDs of the streams in a group, counted from its end."""
        own = set(self._parts[group])
        return [at for at, key in enumerate(self._keys, -len(self._keys)) if key in own]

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

    def replan(self) -> None:
        """See `KeyWaiter`. A try in progress is awaited first."""
        if not (self._is_trying or self._is_ended):
            self._continue(0)

    # Called by the connection -----------------------------------------------------------------

    def begin(self) -> None:
        """See `KeyWaiter`."""
        self._follow_keys()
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
        self._follow_keys()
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
        if self._is_trying or self._is_ended or self._is_outdated():  # `replan` will follow
            return
        answered = takewhile(lambda group: group not in self._silent, self._parts)
        group = next((group for group in answered if group in self._called), None)
        if group is None:
            return
        del self._called[group]
        self._queued.discard(group)
        self._is_trying = True
        self._tried = group
        command, attempt = self._part_for(group), _Attempt(self._slot.connection, self)
        if self._is_across:
            job = Job(attempt)
            job.steps.append(Step(self._groups.database, command, 0))
            self._groups.coordinator.submit(job)
        else:
            self._groups.submit(group, command, self._spec.is_write, attempt, 0)

    def take_result(self, result: Result) -> None:
        """Take what a try has brought."""
        self._is_trying = False
        group = self._tried
        values: list[Result] = result if type(result) is list and result else [None]
        if self._is_ended:
            if values[0] != NO_ARRAY:
                self._put_back(result)
        elif result == MOVED:
            self._called[group] = None
            self._queued.discard(group)
            self._continue(0)
        elif values[0] == NO_ARRAY:
            self._note_seen(group, [text for text in values[1:] if type(text) is bytes])
            self._continue(group)
        elif values[0] == BY_KEY and self.reads_values:
            for key, entries in zip(values[1::2], values[2::2], strict=True):
                assert isinstance(key, bytes)
                self._found.append((key, entries))
            self._called.pop(group, None)
            self._queued.add(group)
            self._continue(0)
        else:
            self._end(result)

    def _note_seen(self, group: int, seen: list[bytes]) -> None:
        self.places[group] = self.places[group]._replace(seen=seen)
        if self._blocking.resume is not None:
            ids = self._blocking.resume(self._part_for(group), seen)[-len(seen) :]
            for at, text in zip(self._id_positions(group), ids, strict=True):
                self._command[at] = text

    def _continue(self, empty_group: int) -> None:
        """Try or wait again. `empty_group` has just been tried in vain, unless it is 0."""
        if self._is_expired:
            self._queued.add(empty_group)
            self.expire()
        elif self._follow_keys():
            self.begin()
        else:
            if empty_group:
                self._groups.key_waits.begin(self, empty_group)
            self._try()
        if self._found and not (self._is_trying or self._is_ended):
            self._end([])

    def _put_back(self, result: Result) -> None:
        if is_error(result):
            return
        for command in self._blocking.restore(self._command, result):
            group = self._groups.group_by_slot[slot_of(command[1])]
            self._groups.submit(group, command, True, _Attempt(self._slot.connection, None), 0)

    def _end(self, result: Result) -> None:
        if self._found:  # an error of another group will come again
            found = sorted(self._found, key=lambda pair: self._keys.index(pair[0]))
            result = [BY_KEY, *chain.from_iterable(found)]
        self._is_ended = True
        self._groups.key_waits.end(self)
        deliver((self._slot,), (self._position,), (result,))
        self._slot.connection.release()


def _by_group(groups: Groups, keys: Iterable[bytes]) -> dict[int, list[bytes]]:
    parts: dict[int, list[bytes]] = {}
    for key in keys:
        parts.setdefault(groups.group_by_slot[slot_of(key)], []).append(key)
    return parts


class _Attempt(Replies):
    """Where the result of one try arrives."""

    __slots__ = ("_blocked",)

    def __init__(self, connection: CommandSource, blocked: BlockedCommand | None) -> None:
        super().__init__(connection, 1)
        self._blocked = blocked

    def reads_values(self) -> bool:
        """See `Replies`."""
        return self._blocked is not None and self._blocked.reads_values

    def replans(self) -> bool:
        """See `Replies`. What is put back is rerouted like any other command."""
        return self._blocked is not None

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
    parts = _by_group(groups, spec.keys(command))
    if not parts:  # the operation says what is wrong with the command
        groups.submit(groups.groups[0], command, spec.is_write, slot, position)
        return 0
    if len(parts) > 1 and timeout_seconds == NO_WAIT:
        slot.connection.execute_alone(slot, position, command)
        return 0
    if timeout_seconds == NO_WAIT:
        groups.submit(next(iter(parts)), command, spec.is_write, slot, position)
        return 0
    blocked = BlockedCommand(groups, spec, command, slot, position, parts)
    slot.connection.block(blocked, timeout_seconds)
    return 0
