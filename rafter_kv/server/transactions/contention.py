"""Decides which cross-group transactions of a shard share a commit.

A transaction that needs a key of a commit in flight waits here, not at the leader. Those that have
waited form the next commit, in the order of their arrival, so contention makes commits larger
instead of more frequent. Pipelines share commits whatever their keys.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_core.sessions.outcome import RequestOutcome
from rafter_core.slices import Work
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.steps import TRANSACTION, keys_of
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.transaction import Transaction
from rafter_kv.server.transactions.division import Division
from rafter_kv.server.transactions.outcomes import DONE, EXPIRED
from rafter_kv.server.transactions.timeouts import Deadlines
from rafter_kv.server.transactions.watching import check_tokens

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import Groups

COMMIT_BYTES: Final = 512 << 10
"""The size up to which more transactions can join a commit."""
MEMBERS_MAX: Final = 256
INTERACTIVE_MEMBERS_MAX: Final = 64
INTERACTIVE_ROUNDS_MAX: Final = 64
"""Interactive commits in flight. Each may keep a Lua interpreter."""
WAIT_TICKS_MAX: Final = 5
"""Transactions do not wait for a commit that is older than this: its groups may be down."""
LINGER_MS_MAX: Final = 10
"""After a commit, the next waits for its clients to return: a quarter of its time, at most this.

Otherwise the clients would form two halves that take turns."""
_ARGUMENT_BYTES: Final = 16
_CHECKS_MAX: Final = 3
"""How often a watcher leaves the queue to check its keys."""
_COMPARED_KEYS_MAX: Final = 32
_PIPELINES: Final = (b"\0pipelines", b"\0interactive pipelines")
"""Stand among the keys of pipelines."""

CallLater: TypeAlias = Callable[[float, Callable[[], None]], object]


def size_of(command: list[bytes]) -> int:
    """Return a command's size for COMMIT_BYTES."""
    size_bytes = 0
    for argument in command:
        size_bytes += len(argument) + _ARGUMENT_BYTES
    return size_bytes


def is_pipeline(transaction: Transaction) -> bool:
    """Tell whether a transaction has several requests of its client."""
    steps = transaction.steps
    if transaction.is_atomic or len(steps) < 2:
        return False
    first = steps[0].command
    return first[0] != TRANSACTION or len(steps) > 1 + int(first[1])


class Member:
    """A transaction in the queue. An interactive one has no `division`."""

    def __init__(self, transaction: Transaction, division: Division | None) -> None:
        self.transaction = transaction
        self.division = division
        self.watched = [key for _, key in transaction.watched or {}]
        self.keys = [*self.watched]
        self.size_bytes = self.checks = self.renewals = 0
        self.is_alone = False
        # Set by an interactive commit. A member may be refused while the others commit.
        self.outcome: RequestOutcome = DONE
        self.results: list[Result] | None = None
        if division is None:
            self._add_first_keys()
        else:
            self.is_alone = not self._measure(division)
        if is_pipeline(transaction):
            self.keys.insert(0, _PIPELINES[division is None])

    @property
    def is_large(self) -> bool:
        """Whether it is too large to share a commit."""
        return self.size_bytes > 2 * COMMIT_BYTES

    def succeed(self) -> None:
        """End the transaction after its round has committed."""
        if self.division is None:
            self.transaction.finish(self.outcome, self.results)
        else:
            self.division.succeed()

    def _add_first_keys(self) -> None:
        for step in self.transaction.steps[:1]:
            spec = DATA_COMMANDS.get(step.command[0])
            # The commit of a blocking command outlasts an outage, so others must not share it.
            prefix = b"\0blocked " if step.slot.needs_outcome() else b""
            for at in () if spec is None else spec.key_positions(step.command)[:_COMPARED_KEYS_MAX]:
                self.keys.append(prefix + step.command[at])

    def _measure(self, division: Division) -> bool:
        """Find the keys and the size; return False if it has to commit alone."""
        for part in division.parts.values():
            self.size_bytes += size_of(part.watched)
            for command in part.commands:
                self.size_bytes += size_of(command)
                if self.is_large:
                    return False
            keys = keys_of(part.commands)
            if keys is None:
                return False
            self.keys += keys
        return True


class Round:
    """The transactions that share one commit, and those that wait for it."""

    def __init__(self, is_interactive: bool) -> None:
        self.is_interactive = is_interactive
        self.members: list[Member] = []
        self.keys: set[bytes] = set()
        self.waiting: list[Member] = []
        self.size_bytes = self.ticks = self.began_ms = 0
        self.expected = 0
        """After it ends: the number of waiters at which the next round starts immediately."""
        self.is_open = True
        self.expects_conflict = False
        self.spans_groups = True
        """Whether it uses several groups; until that is known, whether its predecessor did."""

    def accepts(self, member: Member) -> bool:
        """Return whether a member may follow the others. Watched keys are checked first."""
        if not self.is_open or self.is_interactive != (member.division is None):
            return False
        if not self.members:
            return True
        first, count = self.members[0], len(self.members)
        if member.is_alone or first.is_alone:
            return False
        if self.is_interactive:
            return count < INTERACTIVE_MEMBERS_MAX and not (member.watched or first.watched)
        has_space = self.size_bytes < COMMIT_BYTES and count < MEMBERS_MAX
        return has_space and self.keys.isdisjoint(member.watched)


class ContentionQueue:
    """A connection has at most one transaction here, which bounds the queue.

    `start` begins the commit of a round, and `settle` takes a member that leaves without one.
    """

    def __init__(
        self,
        groups: Groups,
        deadlines: Deadlines,
        start: Callable[[Round], None],
        settle: Callable[[Transaction, RequestOutcome], None],
        call_later: CallLater | None,
    ) -> None:
        self._groups = groups
        self._deadlines = deadlines
        self._start = start
        self._settle = settle
        self._call_later = call_later
        self._by_key: dict[bytes, Round] = {}
        self._new: list[Round] = []
        self._in_flight: dict[Round, None] = {}
        self._interactive: list[Round] = []

    def add(self, member: Member) -> None:
        """Take a transaction. A stale watcher is rejected by a read, so that it takes no locks."""
        if member.watched and not member.is_alone:
            member.checks += 1
            check_tokens(self._groups, member.transaction, partial(self._checked, member))
        else:
            self._enqueue(member)

    def is_contended(self, script: list[bytes]) -> bool:
        """Tell whether cross-group scripts of this shard are using the first key of a script."""
        round_ = self._by_key.get(script[3]) if len(script) > 3 else None
        return round_ is not None and round_.is_interactive and round_.spans_groups

    def ended(self, round_: Round) -> None:
        """Start the successor of a round, before its members are answered."""
        del self._in_flight[round_]
        if round_.is_interactive:
            self._interactive.remove(round_)
        members, round_.is_open = round_.members, False
        round_.expected = len(members) + len(round_.waiting)
        linger_ms = min((self._groups.lanes.now_ms() - round_.began_ms) // 4, LINGER_MS_MAX)
        is_crowded = bool(members) and round_.expected > 2 and not members[0].watched
        if linger_ms > 0 and is_crowded and self._call_later is not None:
            self._call_later(linger_ms / 1000, partial(self._release, round_))
        else:
            self._release(round_)

    def tick(self) -> None:
        """Stop the waits for commits that are stuck. Call it about every 0.1 s."""
        for round_ in [*self._in_flight]:
            round_.ticks += 1
            if round_.ticks >= WAIT_TICKS_MAX:
                for member in self._take_waiting(round_):
                    member.keys = [key for key in member.keys if key not in _PIPELINES]
                    self._enqueue(member)

    def _checked(self, member: Member, outcome: RequestOutcome) -> None:
        if outcome is DONE:
            self._enqueue(member)
        else:
            self._settle(member.transaction, outcome)

    def _enqueue(self, member: Member) -> None:
        if self._deadlines.is_expired(member.transaction):
            self._settle(member.transaction, EXPIRED)
            return
        for key in [] if member.is_alone else member.keys:
            round_ = self._by_key.get(key)
            if round_ is not None:
                self._join(round_, member)
                return
        self._join(self._open_round(member), member)

    def _open_round(self, first: Member) -> Round:
        """Return a new round, or at the limit the newest: older ones may wait for a lost group."""
        round_ = Round(first.division is None)
        if round_.is_interactive:
            if len(self._interactive) >= INTERACTIVE_ROUNDS_MAX:
                return self._interactive[-1]
            self._interactive.append(round_)
        if not self._new:
            self._groups.slices.begin_soon(self._start_new())
        self._new.append(round_)
        return round_

    def _join(self, round_: Round, member: Member) -> None:
        if not round_.accepts(member):
            round_.waiting.append(member)
            if len(round_.waiting) == round_.expected:
                self._release(round_)
            return
        round_.members.append(member)
        round_.size_bytes += member.size_bytes
        if not member.is_alone:
            round_.keys.update(member.keys)
            for key in member.keys:
                self._by_key[key] = round_

    def _start_new(self) -> Work:
        rounds, self._new = self._new, []
        for round_ in rounds:
            round_.began_ms = self._groups.lanes.now_ms()
            self._in_flight[round_] = None
            self._start(round_)
            yield round_.size_bytes // (4 * _ARGUMENT_BYTES)

    def _release(self, round_: Round) -> None:
        """Move a round's waiters to a single successor, preserving their order."""
        keys = round_.keys
        successor: Round | None = None
        for member in self._take_waiting(round_):
            if self._deadlines.is_expired(member.transaction):
                self._settle(member.transaction, EXPIRED)
            elif member.checks < _CHECKS_MAX and not keys.isdisjoint(member.watched):
                self.add(member)
            else:
                successor = successor or self._open_round(member)
                successor.expects_conflict, successor.spans_groups = True, round_.spans_groups
                self._join(successor, member)

    def _take_waiting(self, round_: Round) -> list[Member]:
        """Remove a round's waiters."""
        for key in round_.keys:
            if self._by_key.get(key) is round_:
                del self._by_key[key]
        waiting, round_.waiting, round_.keys = round_.waiting, [], set()
        return waiting
