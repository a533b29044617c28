"""Decides which cross-group transactions of a shard share a two-phase commit.

A transaction that needs a key of a commit in flight waits here, not at the leader. All that have
waited form the next commit, so contention makes commits larger instead of more. Pipelines share
commits whatever their keys. If a shared commit is refused, each member tries again alone.

Locks are avoided where a read is enough: for read-only transactions, and for stale watchers.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from rafter_core.slices import Work
from rafter_kv.front_end.reply_slot import Answers, joined_error
from rafter_kv.machine.steps import WATCH, keys_of
from rafter_kv.results import CHANGED, OK, Result
from rafter_kv.script_requests import EFFECTS_LEVEL
from rafter_kv.slot_table import MOVED
from rafter_kv.state.databases import with_database
from rafter_kv.transactions.two_phase_commit import End, GroupPart, execute_across, is_unknown
from rafter_kv.transactions.versioned_reads import VersionedRead

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import ClientConnection, FrontEnd

COMMIT_BYTES: Final = 512 << 10
"""The size up to which a commit takes further members."""
MEMBERS_MAX: Final = 256
WAIT_TICKS_MAX: Final = 5
"""Nobody waits here for a commit that has been in flight for so long: its groups may be down."""
LINGER_MS_MAX: Final = 10
"""After a commit, the next waits for its clients to return: a quarter of its time, at most this.

Otherwise the clients would form two halves that take turns."""
_ARGUMENT_BYTES: Final = 16
_CHECKS_MAX: Final = 3
"""How often a watcher leaves the queue to check its keys."""
_PIPELINES: Final = None
"""Stands among the keys of each pipeline."""


def size_of(command: list[bytes]) -> int:
    """Return what a command counts toward COMMIT_BYTES."""
    size_bytes = 0
    for argument in command:
        size_bytes += len(argument) + _ARGUMENT_BYTES
    return size_bytes


class _Member:
    """The transaction of one client."""

    def __init__(
        self, epoch: int, parts: Mapping[int, GroupPart], source: ClientConnection, end: End
    ) -> None:
        self.epoch = epoch
        self.parts = parts
        self.source = source
        self.end = end
        self.watched: list[bytes] = [key for part in parts.values() for key in part.watched[1::3]]
        self.keys: list[bytes | None] = [*self.watched]
        self.size_bytes = self.checks = 0

    def measure(self) -> bool:
        """Find its keys and its size; return False if it has to commit alone."""
        for part in self.parts.values():
            self.size_bytes += size_of(part.watched)
            for command in part.commands:
                self.size_bytes += size_of(command)
                if self.size_bytes > 2 * COMMIT_BYTES:
                    return False
            keys = keys_of(part.commands)
            if keys is None:
                return False
            self.keys += keys
        return True


class _Commit:
    """One two-phase commit, and who waits for its end."""

    def __init__(self) -> None:
        self.members: list[_Member] = []
        self.keys: set[bytes | None] = set()
        self.waiting: list[_Member] = []
        self.size_bytes = self.ticks = self.began_ms = 0
        self.expected = 0
        """Once it has ended: how many have to wait so that the next begins at once."""
        self.is_open = True

    def accepts(self, member: _Member) -> bool:
        """Return whether a member may follow the others. Watched keys are checked first."""
        return (
            self.is_open
            and self.size_bytes < COMMIT_BYTES
            and len(self.members) < MEMBERS_MAX
            and member.source.protocol == self.members[0].source.protocol
            and self.keys.isdisjoint(member.watched)
        )


class GroupCommit:
    """A connection has at most one transaction here, which bounds the queues."""

    def __init__(self, front_end: FrontEnd) -> None:
        self._front_end = front_end
        self._by_key: dict[bytes | None, _Commit] = {}
        self._open: list[_Commit] = []
        self._in_flight: dict[_Commit, None] = {}

    def submit(
        self, parts: Mapping[int, GroupPart], source: ClientConnection, end: End, is_pipeline: bool
    ) -> None:
        """Do as `execute_across`. The parts must go by the current slot table."""
        front_end = self._front_end
        member = _Member(front_end.table.epoch, parts, source, end)
        if is_pipeline:
            member.keys.append(_PIPELINES)
        is_read = not (member.watched or any(True in part.writes for part in parts.values()))
        if is_read and front_end.feature_level >= EFFECTS_LEVEL:
            VersionedRead(
                front_end, parts, source, partial(self._read, member), is_pipeline
            ).begin()
        else:
            self._admit(member)

    def tick(self) -> None:
        """Call it about every 0.1 s."""
        for commit in [*self._in_flight]:
            commit.ticks += 1
            if commit.ticks >= WAIT_TICKS_MAX:
                for member in commit.waiting:
                    if _PIPELINES in member.keys:
                        member.keys.remove(_PIPELINES)
                self._release(commit)

    def _read(self, member: _Member, outcome: Result) -> None:
        if outcome == CHANGED or is_unknown(outcome):
            self._admit(member)
        else:
            member.end(outcome)

    def _admit(self, member: _Member) -> None:
        if not member.measure():
            self._execute_alone(member)
        elif member.watched:
            self._check_watched(member)
        else:
            self._enqueue(member)

    def _is_current(self, member: _Member) -> bool:
        """Return whether its slot table still holds; otherwise end it."""
        if member.epoch == self._front_end.table.epoch:
            return True
        member.end(MOVED)
        return False

    def _check_watched(self, member: _Member) -> None:
        if self._is_current(member):
            member.checks += 1
            answers = Answers(member.source, len(member.watched), partial(self._checked, member))
            at = 0
            for group, part in member.parts.items():
                for database, key in zip(part.watched[::3], part.watched[1::3], strict=True):
                    request = with_database(int(database), [WATCH, key])
                    self._front_end.submit(group, request, False, answers, at)
                    at += 1

    def _checked(self, member: _Member, replies: list[Result]) -> None:
        """Compare the current tokens with the member's. The commit checks them again."""
        if replies == [[token] for part in member.parts.values() for token in part.watched[2::3]]:
            self._enqueue(member)
        else:
            member.end(joined_error(replies, False) or CHANGED)

    def _enqueue(self, member: _Member) -> None:
        """Add a member to an open commit with one of its keys, or to a new one, or have it wait."""
        by_key = self._by_key
        commit: _Commit | None = None
        for key in member.keys:
            commit = by_key.get(key)
            if commit is not None:
                break
        if commit is None:
            commit = _Commit()
            if not self._open:
                self._front_end.slices.begin_soon(self._start_open())
            self._open.append(commit)
        elif not commit.accepts(member):
            commit.waiting.append(member)
            if len(commit.waiting) == commit.expected:
                self._release(commit)
            return
        commit.members.append(member)
        commit.size_bytes += member.size_bytes
        commit.keys.update(member.keys)
        for key in member.keys:
            by_key[key] = commit

    def _start_open(self) -> Work:
        commits, self._open = self._open, []
        for commit in commits:
            commit.is_open, commit.began_ms = False, self._front_end.lanes.now_ms()
            members = commit.members = [each for each in commit.members if self._is_current(each)]
            self._in_flight[commit] = None
            if members:
                parts = _merged(members) if len(members) > 1 else members[0].parts
                end = partial(self._ended, commit)
                execute_across(self._front_end, parts, members[0].source, end, len(members) > 1)
            else:
                self._release(commit)
            yield commit.size_bytes // (4 * _ARGUMENT_BYTES)

    def _ended(self, commit: _Commit, outcome: Result) -> None:
        first = commit.members[0]
        commit.expected = len({each.source for each in commit.members + commit.waiting})
        linger_ms = min((self._front_end.lanes.now_ms() - commit.began_ms) // 4, LINGER_MS_MAX)
        if linger_ms > 0 and commit.expected > max(2, len(commit.waiting)) and not first.watched:
            first.source.call_later(linger_ms / 1000, partial(self._release, commit))
        else:
            self._release(commit)
        is_final = len(commit.members) == 1 or outcome in (OK, MOVED) or is_unknown(outcome)
        for member in commit.members:
            if is_final:
                member.end(outcome)
            else:
                self._execute_alone(member)

    def _execute_alone(self, member: _Member) -> None:
        if self._is_current(member):
            execute_across(self._front_end, member.parts, member.source, member.end)

    def _release(self, commit: _Commit) -> None:
        """Let nobody wait for a commit any more."""
        self._in_flight.pop(commit, None)
        for key in commit.keys:
            if self._by_key.get(key) is commit:
                del self._by_key[key]
        keys, commit.keys = commit.keys, set()
        waiting, commit.waiting = commit.waiting, []
        for member in waiting:
            if member.checks < _CHECKS_MAX and not keys.isdisjoint(member.watched):
                self._check_watched(member)
            else:
                self._enqueue(member)


def _merged(members: list[_Member]) -> dict[int, GroupPart]:
    """Return parts that execute the members one after the other."""
    merged: dict[int, GroupPart] = {}
    for member in members:
        for group, part in member.parts.items():
            if group not in merged:
                merged[group] = GroupPart()
            merged[group].extend(part)
    return merged
