"""One attempt of an interactive transaction: its workspaces at the leaders, and its commit."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from mypy_extensions import mypyc_attr

from rafter_kv.evaluation.fiber import Fiber
from rafter_kv.evaluation.script_run import LocalWorkspaces
from rafter_kv.front_end.reply_slot import CommandSource, Replies
from rafter_kv.machine.steps import (
    ABORTED,
    BEHIND_SCRIPT,
    DECIDE,
    FINISH,
    HELD,
    HOLD,
    TOGETHER,
    TOO_LATE,
    keys_of,
)
from rafter_kv.results import CHANGED, OK, Result
from rafter_kv.script_requests import (
    CALL,
    CLOSE,
    CROSS_GROUP,
    KILLED,
    LOCKED_KEYS_MAX,
    LOST,
    OPEN,
    PREPARED,
    RENEW,
)
from rafter_kv.scripting.runtime import ScriptStopped
from rafter_kv.slot_table import MOVED
from rafter_kv.state.transactions import with_hold_seconds
from rafter_kv.transactions.two_phase_commit import NO_ANSWER, TOO_MANY, is_unknown

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import FrontEnd

Commands: TypeAlias = list[list[bytes]]

_NO_CLIENT: Final = CommandSource(False)
_TRANSIENT: Final = frozenset(
    (ABORTED, BEHIND_SCRIPT, CROSS_GROUP, HELD, KILLED, LOST, MOVED, TOO_LATE)
)


class Restart(Exception):
    """The attempt has changed nothing, and another may succeed. `reason` is a leader's answer."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class Failure(Exception):
    """The transaction ends with `outcome`: an error, or CHANGED."""

    def __init__(self, outcome: Result) -> None:
        super().__init__(outcome)
        self.outcome = outcome


class LockSet:
    """The keys that a transaction is known to need. It grows from attempt to attempt."""

    def __init__(self) -> None:
        self.by_group: dict[int, dict[bytes, None] | None] = {}
        """None stands for all keys of a group."""

    def add(self, group: int, keys: Iterable[bytes] | None) -> None:
        """Add keys of a group, or with None all of them."""
        known = self.by_group.setdefault(group, {})
        if known is not None:
            for key in keys or ():
                known[key] = None
            if keys is None or len(known) > LOCKED_KEYS_MAX:
                self.by_group[group] = None


class Answer(Replies):
    """The results of one request. `then` is called with them when they are complete."""

    __slots__ = ("_then", "is_needed")

    def __init__(self, count: int, then: Callable[[list[Result]], None]) -> None:
        super().__init__(_NO_CLIENT, count)
        self._then = then
        self.is_needed = False

    def needs_outcome(self) -> bool:
        """See `Replies`."""
        return self.is_needed

    def reads_values(self) -> bool:
        """See `Replies`."""
        return True

    def replans(self) -> bool:
        """See `Replies`."""
        return True

    def complete(self) -> None:
        """See `Replies`."""
        self._then(self.replies)


class _Participant:
    """What the coordinator knows of one workspace."""

    __slots__ = ("has_writes", "is_full", "last", "token")

    def __init__(self, token: int, is_full: bool, last: Answer) -> None:
        self.token = token
        self.is_full = is_full
        self.has_writes = False
        self.last = last
        """Of the last request that it was sent."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Participants:
    """The groups of one attempt. Its methods wait in `fiber`, and raise Restart or Failure.

    `coordinator` decides if it has writes. Messages and scripts for the cache go there:
    its effects are applied before the client gets its reply. Prepared groups wait `seconds` for the
    decision before they ask for it.
    """

    def __init__(
        self, front_end: FrontEnd, fiber: Fiber, locks: LockSet, coordinator: int, seconds: int
    ) -> None:
        self.front_end = front_end
        self.fiber = fiber
        self.coordinator = coordinator
        self._lanes = front_end.lanes
        self._lane = self._lanes.take()
        if not self._lane:
            raise Failure(TOO_MANY)
        self._locks = locks
        self._number = with_hold_seconds(self._lanes.new_number(), seconds)
        self._name = b"%d" % self._number
        self._open: dict[int, _Participant] = {}
        self._prepared: list[int] = []
        self._unanswered = 0
        self._unfinished = 0
        self._is_closed = False
        self._locked_ms = self._lanes.now_ms()
        self.now_ms = self._locked_ms
        """The timestamp of the transaction, in wall-clock time; fixed by `lock`."""
        self.local: dict[int, LocalWorkspaces] = {}
        """See `ScriptEnvironment.workspaces`."""
        self.long_kind = 0
        """The kind of the script that is running, once it may be killed."""
        self.is_killed = False
        self.needs_outcome = False
        """Whether the decision is awaited beyond the usual timeout: see `Replies`."""

    def lock(self, *, in_order: bool) -> None:
        """Lock the known keys: at once if they are free, or group by group, waiting for each.

        Only the second way waits while it has locks, and only for higher groups: so no two
        transactions wait for each other.
        """
        groups = sorted(self._locks.by_group)
        if in_order:
            self.now_ms = max([self._lock([group], may_wait=True) for group in groups])
        else:
            self.now_ms = self._lock(groups, may_wait=len(groups) == 1)
        self._locked_ms = self._lanes.now_ms()

    def _lock(self, groups: list[int], *, may_wait: bool) -> int:
        """Open workspaces, and return the latest time of their leaders."""
        answers: list[Answer] = []
        for group in groups:
            keys = self._locks.by_group.setdefault(group, {})
            flags = [b"1" if flag else b"0" for flag in (may_wait, keys is None)]
            answers.append(self._call(group, [[OPEN, self._name, *flags, *(keys or ())]]))
        self._wait(answers)
        latest_ms = 0
        for group, answer in zip(groups, answers, strict=True):
            opened: Any = answer.replies[0]
            if isinstance(opened, list):
                self._open[group] = _Participant(opened[0], bool(opened[2]), answer)
                latest_ms = max(latest_ms, opened[1])
            elif opened in (TOO_LATE, BEHIND_SCRIPT, LOST):
                # The router resends slow requests, so another copy may hold or await the locks.
                self._call(group, [[CLOSE, self._name, b"0"]])
        self._check(answers)
        return latest_ms

    def check_watched(self, watched: Mapping[int, list[bytes]]) -> None:
        """Fail with CHANGED unless the watched keys are unchanged."""
        results = self.run({group: [[TOGETHER, *keys]] for group, keys in watched.items()})
        if [CHANGED] in results.values():
            raise Failure(CHANGED)

    def is_full(self, group: int) -> bool:
        """Return whether a node of a group has reached maxmemory."""
        if group not in self._open:
            self._lock([group], may_wait=False)
        return self._open[group].is_full

    def run(self, commands: Mapping[int, Commands]) -> dict[int, list[Result]]:
        """Run commands, with their database prefixes, in several groups at the same time."""
        for group, of_group in commands.items():
            self._locks.add(group, keys_of(of_group))
        new = [group for group in commands if group not in self._open]
        if new:
            self._lock(new, may_wait=False)
        age_ms = max(0, self._lanes.now_ms() - self._locked_ms)
        numbers = [b"%d" % self.long_kind, b"%d" % self.now_ms, b"%d" % age_ms]
        answers: list[Answer] = []
        for group, of_group in commands.items():
            participant = self._open[group]
            header = [CALL, self._name, b"%d" % participant.token, *numbers]
            participant.last = self._call(group, [header, *of_group])
            answers.append(participant.last)
        self._wait(answers)
        self._check(answers)
        results: dict[int, list[Result]] = {}
        for group, answer in zip(commands, answers, strict=True):
            state: Any = answer.replies[0]
            participant = self._open[group]
            participant.token, participant.has_writes = state[0], bool(state[1])
            results[group] = answer.replies[1:]
        return results

    def is_local(self, group: int) -> bool:
        """Return whether a group has an open workspace in this shard, so that calls are cheap."""
        return group in self._open and group in self.local

    def run_one(self, group: int, key: bytes, marked: list[bytes]) -> Result:
        """Do as `run` for one single-key command, directly if this shard leads its group."""
        participant, workspaces = self._open.get(group), self.local.get(group)
        if participant is not None and workspaces is not None:
            self._locks.add(group, [key])
            results = workspaces.call_here(self._number, participant.token, marked, self.fiber)
            if results:
                _check_outcome(results[0])
                participant.has_writes = bool(results[0])
                return results[1]
        return self.run({group: [marked]})[group][0]

    def write(self, commands: Mapping[int, Commands]) -> None:
        """Do as `run` for single-key writes whose results are known or of no interest."""
        self.run(commands)

    def renew(self) -> None:
        """Extend the leases of the workspaces. Called outside the fiber."""
        for group, participant in self._open.items():
            if not participant.last.waiting:
                request = [RENEW, self._name, b"%d" % self.long_kind]
                participant.last = self._call(group, [request])

    def commit(self) -> None:
        """Commit the writes by two-phase commit, if every workspace has kept its locks.

        A group that was only read just confirms that, and writes no log entry.
        """
        writers = [group for group, each in self._open.items() if each.has_writes]
        coordinator = self.coordinator if self.coordinator in writers else max(writers, default=0)
        answers: list[Answer] = []
        for group in [group for group in self._open if group != coordinator]:
            token = b"%d" % self._open.pop(group).token
            if group in writers:
                self._prepared.append(group)
                hold = [HOLD, self._name, b"%d" % coordinator, b"1", b"0"]
                answers.append(self._step(group, [[TOGETHER], hold, [PREPARED, token]]))
            else:
                answers.append(self._call(group, [[CLOSE, self._name, token]]))
        self._wait(answers)
        self._check(answers)
        if coordinator:
            self._prepared.append(coordinator)
            self._decide(coordinator, [[PREPARED, b"%d" % self._open.pop(coordinator).token]], {})

    def _decide(
        self, coordinator: int, commands: Commands, at_finish: Mapping[int, Commands]
    ) -> None:
        """Have the coordinator group commit, and then the others, without waiting for these."""
        others = [group for group in self._prepared if group != coordinator]
        decide = [DECIDE, self._name, *[b"%d" % group for group in others]]
        answer = self._step(coordinator, [[TOGETHER], decide, *commands])
        answer.is_needed = self.needs_outcome
        self._wait([answer])
        if is_unknown(answer.replies[0]):
            self._prepared = []  # their leaders will ask the coordinator group
            raise Failure(answer.replies[0])
        self._check([answer])
        self.coordinator, self._prepared, self._unfinished = coordinator, [], len(others)
        if not others:
            self._lanes.forget(coordinator, self._number)
        for group in others:
            finish = [[TOGETHER], [FINISH, self._name, b"2"], *at_finish.get(group, ())]
            self._unanswered += 1
            self._lanes.submit(self._lane, group, finish, Answer(len(finish), self._finished))

    def _finished(self, results: list[Result]) -> None:
        if results[0] == OK:
            self._unfinished -= 1
            if not self._unfinished:
                self._lanes.forget(self.coordinator, self._number)
        self._answered(results)

    def close(self) -> None:
        """Abort whatever was not committed. Does not wait."""
        still_open, self._open = self._open, {}
        for group in still_open:
            self._call(group, [[CLOSE, self._name, b"0"]])
        for group in self._prepared:
            self._step(group, [[TOGETHER], [FINISH, self._name, b"0"]])
        self._is_closed = True
        if not self._unanswered:
            self._lanes.give_back(self._lane)

    # Requests ---------------------------------------------------------------------------------

    def _call(self, group: int, commands: Commands) -> Answer:
        answer = Answer(len(commands), self._answered)
        self._unanswered += 1
        self._lanes.call(self._lane, group, commands, answer)
        return answer

    def _step(self, group: int, commands: Commands) -> Answer:
        answer = Answer(len(commands), self._answered)
        self._unanswered += 1
        self._lanes.submit(self._lane, group, commands, answer)
        return answer

    def _answered(self, results: list[Result]) -> None:
        self._unanswered -= 1
        self.is_killed = self.is_killed or results[0] == KILLED
        if not self._is_closed:
            self.fiber.wake()
        elif not self._unanswered:
            self._lanes.give_back(self._lane)

    def _wait(self, answers: list[Answer]) -> None:
        for answer in answers:
            self.fiber.spend(32 + len(answer.replies))
            while answer.waiting:
                self.fiber.wait()

    def _check(self, answers: list[Answer]) -> None:
        """Raise unless all requests have succeeded. None of them can have committed anything."""
        for answer in answers:
            _check_outcome(answer.replies[0])


def _check_outcome(outcome: Result) -> None:
    if isinstance(outcome, str) and outcome != OK:
        if outcome in _TRANSIENT:
            raise Restart(outcome)
        if outcome.startswith("-ERR"):  # a limit of the workspace
            raise ScriptStopped(outcome)
        raise Failure(NO_ANSWER if is_unknown(outcome) else outcome)
