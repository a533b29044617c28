"""Version 2 of the replicated dict: atomic commits with conditions, and idempotency keys.

The constants are part of the replicated behavior.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from itertools import repeat
from time import time as wall_seconds
from typing import Final, NamedTuple

import rafterd.objects.deadlines as deadlines
from rafterd.library.api.errors import NotExecuted
from rafterd.objects.classes import version
from rafterd.objects.deadlines import Name, Seconds
from rafterd.objects.dict_state import PAGE_BYTES_MAX, DictState, Entry, Event, Position
from rafterd.objects.errors import HistoryLost, InvalidArgument
from rafterd.objects.log_time import now
from rafterd.objects.methods import command, query, timer
from rafterd.objects.ordered import Ordered
from rafterd.objects.shapes import Value

CHECKS_MAX: Final = 1000
WRITES_MAX: Final = 1000
COMMIT_BYTES_MAX: Final = 8 << 20
"""A commit must fit into the history, and with a page of other changes into one answer."""
CHECKED_KEYS_MAX: Final = 50_000
RECEIPTS_MAX: Final = 300_000
RECEIPTS_BYTES_MAX: Final = 64 << 20


class Check(NamedTuple):
    """A condition: exactly `matches` keys match, and they meet the fields that are not None."""

    key: Name
    is_prefix: bool
    matches: int
    since: int | None = None
    """None of them was written after this revision."""
    time: float | None = None
    """The time of `since`, which differs if a recovery has lost that revision."""
    value: Value | None = None


class Write(NamedTuple):
    """A new value, or a deletion."""

    key: Name
    value: Value | None
    ttl: Seconds | None = None


class Receipt(NamedTuple):
    """An idempotency key, and the result to remember under it."""

    key: Name
    result: Value
    ttl: Seconds


class Outcome(NamedTuple):
    """The result of a commit. It has written only if all fields are None."""

    failed: int | None = None
    """The index of the first check that is not met."""
    found: bytes | None = None
    """The value of its key, if it has expected another."""
    remembered: bytes | None = None
    """The result of an earlier commit with the idempotency key."""


def check_limits(checks: list[Check], writes: list[Write]) -> None:
    """Raise InvalidArgument if a transaction is too large."""
    parts: list[Check | Write] = [*checks, *writes]
    size = sum(len(each.key.encode()) + len(each.value or b"") for each in parts)
    for found, allowed, what in (
        (len(checks), CHECKS_MAX, "reads or conditions"),
        (len(writes), WRITES_MAX, "writes"),
        (size, COMMIT_BYTES_MAX, "bytes of keys and values"),
        (sum(abs(each.matches) for each in checks), CHECKED_KEYS_MAX, "keys under its prefixes"),
    ):
        if found > allowed:
            raise InvalidArgument(
                f"the transaction has {found} {what}, {allowed} are allowed: divide it"
            )


@version(2, previous=DictState)
class DictState2(DictState):
    """The replicated class behind `Dict`, once all members of its group have transactions."""

    written: dict[str, int] = {}
    """The revision of each key's last write. For older keys, `upgraded_revision` counts."""
    upgraded_revision: int = 0
    continued: dict[int, None] = {}
    """The revisions in the history whose commit has a further change."""
    receipts: dict[str, bytes] = {}
    receipts_expiring: Ordered[tuple[float, str]] = Ordered()
    receipts_bytes: int = 0

    def upgrade(self, old: DictState) -> None:
        self.upgraded_revision = old.last_revision

    @command(raises=(InvalidArgument, NotExecuted), rollback=False)
    def commit(
        self, checks: list[Check], writes: list[Write], receipt: Receipt | None = None
    ) -> Outcome:
        """Apply the writes in order, if all checks are met and the receipt's key is new."""
        return self._commit(checks, writes, receipt, ())

    @command(raises=(InvalidArgument, NotExecuted), rollback=False)
    def commit_keeping(
        self, checks: list[Check], writes: list[Write], receipt: Receipt | None, kept: list[int]
    ) -> tuple[Outcome, int]:
        """Do as `commit`, and add the revision. The writes at the indexes `kept` keep their TTLs.

        It is sent only for such writes, since a dict of 0.6.0 lacks it until all members have run.
        """
        return self._commit(checks, writes, receipt, {*kept}), self.last_revision

    def _commit(
        self,
        checks: list[Check],
        writes: list[Write],
        receipt: Receipt | None,
        kept: Collection[int],
    ) -> Outcome:
        check_limits(checks, writes)
        if receipt is not None and receipt.key in self.receipts:
            return Outcome(remembered=self.receipts[receipt.key])
        for index, check in enumerate(checks):
            if not self._is_met(check):
                return Outcome(index, None if check.value is None else self.get(check.key))
        if receipt is not None:
            self._remember(receipt)
        # Expirations come first, so that watchers do not take them for a part of the commit.
        self._expire(2 * len(writes))
        for write in writes:
            self._expire_key(write.key)
        before = self.last_revision
        for index, (key, value, ttl) in enumerate(writes):
            if value is None:
                self.delete(key)
            elif index in kept and key in self.entries:
                self.entries[key] = Entry(value, self.entries[key].deadline)
                self._record(key, value, is_expired=False)
            else:
                self._store(key, value, ttl, expirations_max=0)
        self.continued.update(dict.fromkeys(range(before + 1, self.last_revision)))
        return Outcome()

    @command
    def skip_to(self, revision: int) -> None:
        """Continue at a later revision, without a history, as if it had written all keys."""
        if revision > self.last_revision:
            self.last_revision = self.upgraded_revision = revision
            self.history, self.history_bytes, self.times = {}, 0, {revision: now()}
            self.written, self.continued = {}, {}

    def plan_after_restore(self, restored_ms: int) -> bytes | None:
        """Return the command that passes all revisions which a recovery or import may have lost.

        Programs may still have those. They are below the time in microseconds, since no dict makes
        a million changes a second.
        """
        revision = 1000 * restored_ms
        return DictState2.skip_to.encode(revision) if self.last_revision < revision else None

    @query(raises=InvalidArgument)
    def read(
        self, checks: list[Check], keys: list[Name]
    ) -> tuple[Position, list[bytes | None]] | int:
        """Return the position and the values of the first keys, or the index of an unmet check."""
        check_limits(checks, [])
        for index, check in enumerate(checks):
            if not self._is_met(check):
                return index
        values, size = [], 0
        for key in keys[:CHECKS_MAX]:
            values.append(value := self.get(key))
            if (size := size + len(value or b"")) >= PAGE_BYTES_MAX:
                break
        return self.position(self.last_revision), values

    @query
    def ttl(self, key: Name) -> float | None:
        """Return the seconds that a key has left. The log's time stands still in an idle group."""
        if self.get(key) is None:
            return None
        return max(0.0, self.entries[key].deadline - max(now(), wall_seconds()))

    @query
    def remembered(self, key: Name) -> bytes | None:
        """Return the result that an idempotency key has."""
        return self.receipts.get(key)

    @query(raises=HistoryLost)
    def resume(self, prefix: str, revision: int, time: float | None = None) -> Position:
        """Return where a watch continues: before a commit of which it has seen only a part."""
        self.position(revision, time)
        rest = range(revision + 1, self._end_of_commit(revision) + 1)
        if any(self.history[each][0].startswith(prefix) for each in rest):
            while revision in self.continued:
                revision -= 1
        return self.position(revision)

    @query(raises=HistoryLost)
    def commits(
        self, prefix: str, after: int, time: float | None = None
    ) -> tuple[Position, dict[int, Event], list[int]]:
        """Do as `changes`, and add the revisions whose commit has a further matching change."""
        position, events = self.changes(prefix, after, time)
        continued, previous, end = [], 0, 0
        for revision in events:
            if revision <= end:
                continued.append(previous)
            else:
                end = self._end_of_commit(revision)
            previous = revision
        return position, events, continued

    def digest(self) -> tuple[int, ...]:
        return *super().digest(), len(self.written), len(self.continued), self.receipts_bytes

    def _is_met(self, check: Check) -> bool:
        if check.is_prefix:
            keys = self._keys_under(check.key)
        else:
            keys = [] if self.get(check.key) is None else [check.key]
        if len(keys) != check.matches:
            return False
        if check.value is not None and self.get(check.key) != check.value:
            return False
        if check.since is None:
            return True
        if check.time not in (None, self.times.get(check.since, check.time)):
            return False
        newest = max(map(self.written.get, keys, repeat(self.upgraded_revision)), default=0)
        return newest <= check.since <= self.last_revision

    def _keys_under(self, prefix: str) -> list[str]:
        keys, seconds = self.keys.between(prefix, prefix, lambda key: key[: len(prefix)]), now()
        if deadlines.count_due(self.expiring):
            return [key for key in keys if self.entries[key].deadline > seconds]
        return keys

    def _end_of_commit(self, revision: int) -> int:
        while revision in self.continued:
            revision += 1
        return revision

    def _remember(self, receipt: Receipt) -> None:
        size = self.receipts_bytes + len(receipt.key) + len(receipt.result)
        if len(self.receipts) >= RECEIPTS_MAX or size > RECEIPTS_BYTES_MAX:
            raise NotExecuted(
                f"the dict remembers {len(self.receipts)} idempotency keys with "
                f"{self.receipts_bytes} bytes, and has no room for another: try again later, and "
                "use a shorter idempotency_ttl or smaller results"
            )
        self.receipts[receipt.key], self.receipts_bytes = receipt.result, size
        # Whole seconds, so that one run of the timer serves many.
        deadlines.add(self.receipts_expiring, float(math.ceil(now() + receipt.ttl)), receipt.key)

    @timer
    def _expire(self, count_max: int = deadlines.DUE_MAX) -> None:
        super()._expire(count_max)
        for key in deadlines.take_due(self.receipts_expiring, count_max):
            self.receipts_bytes -= len(key) + len(self.receipts.pop(key))

    def _record(self, key: str, value: bytes | None, *, is_expired: bool) -> None:
        oldest = self.last_revision - len(self.history)
        DictState._record(self, key, value, is_expired=is_expired)  # quicker than `super`
        if value is None:
            self.written.pop(key, None)
        else:
            self.written[key] = self.last_revision
        if self.continued:
            for revision in range(oldest, self.last_revision - len(self.history)):
                self.continued.pop(revision, None)
