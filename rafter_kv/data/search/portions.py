"""Runs the long searches of a keyspace in portions, between which its group serves others.

A search first *takes* what it needs from the index and the keys, and then computes its answer from
that. It holds the group while it takes, but at most for `HOLD_SECONDS`. If that is not enough, it
goes on in portions too, and fails if a document changes meanwhile.

A transaction or script holds the group between the portions too. It decides itself when to let go:
see `rafter_kv.server.script_effects.searches`.
"""

from __future__ import annotations

import math
import secrets
from typing import TYPE_CHECKING, Final, final

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import INLINE_BUDGET, keeping_result
from rafter_kv.data.search.protocol import CROWDED, DISTURBED, OUTDATED, PENDING
from rafter_kv.data.search.resources import Account

if TYPE_CHECKING:
    from rafter_kv.data.search.indexing.follower import Follower

# Tests change the constants that are not `Final`, also in a compiled build.
PORTION_SECONDS = 0.05
PORTION_COST_MIN = INLINE_BUDGET
HOLD_SECONDS = 1.0
"""For all searches together that run between two entries without a break."""
KEPT_SECONDS: Final = 10.0
"""A search that is not resumed for this long is dropped."""
SEARCHES_MAX = 32
COPIED_BYTES_MAX = 64 << 20
"""The documents that the suspended searches have copied. Further ones are read at once."""


@final
class Reading:
    """What one search depends on. It may copy documents of `room_bytes`, to read them later."""

    def __init__(self, *, is_locked: bool = False, has_overlay: bool = False) -> None:
        self.is_locked = is_locked
        """Whether its caller held the group at the last portion. Only expired keys change then."""
        self._has_overlay = has_overlay
        self.room_bytes = self.copied_bytes = 0
        self.is_detached = False
        self._watched: dict[Follower, int] = {}
        self._live: list[Follower] = []
        self._pinned: list[Follower] = []

    @property
    def is_disturbed(self) -> bool:
        """Whether it needs a document that has changed, or an overlay that has ended."""
        if self.is_locked or self.is_detached:
            return False
        return self._has_overlay or any(
            each.changes != seen for each, seen in self._watched.items()
        )

    @property
    def is_outdated(self) -> bool:
        """Whether a watched index was dropped, or has failed, since."""
        return any(each.is_released for each in self._live)

    @property
    def has_pins(self) -> bool:
        """Whether it is reading an index."""
        return bool(self._pinned)

    def watch(self, follower: Follower) -> None:
        """Depend on the present state of the documents of an index."""
        self._watched.setdefault(follower, follower.changes)
        if not follower.is_released:
            self._live.append(follower)

    def accept_changes(self) -> None:
        """Depend on the present state of the watched indexes, instead of an earlier one."""
        self._watched = {each: each.changes for each in self._watched}

    def pin(self, follower: Follower) -> None:
        """Keep an index from changing."""
        follower.readers += 1
        self._pinned.append(follower)

    def detach(self) -> None:
        """Declare that the search reads neither indexes nor keys any more. Idempotent."""
        self.is_detached, self._watched, self._live = True, {}, []
        while self._pinned:
            self._pinned.pop().readers -= 1


@final
class _Run:
    def __init__(self, reading: Reading, work: Incremental[list[bytes]]) -> None:
        self.reading = reading
        self._answers: list[list[bytes]] = []
        self._work, self._steps = work, keeping_result(work, self._answers)
        self.seconds = 0.0
        """When it last ran."""
        self.refusal = DISTURBED if reading.is_locked else CROWDED
        """Its error if it is disturbed."""
        self.is_stopped = False

    @property
    def answer(self) -> list[bytes] | None:
        return self._answers[0] if self._answers else None

    def advance(self, cost_min: int) -> int:
        """Work for at least one step, and until the `answer` or this cost; return the cost."""
        cost = 0
        for spent in self._steps:
            cost += spent
            if cost >= cost_min:
                break
        return cost

    def stop(self) -> None:
        self.is_stopped = True
        self._work.close()
        self.reading.detach()


@final
class Portions:
    """The suspended searches. A portion returns the answer, or an error such as PENDING."""

    def __init__(self, account: Account) -> None:
        self._account = account
        self._runs: dict[bytes, _Run] = {}
        self._held_entry = -1
        self._held_since = self._held_until = 0.0

    def __len__(self) -> int:
        return len(self._runs)

    @property
    def needs_locks(self) -> bool:
        """Whether a search under locks has yet to take its values."""
        readings = [run.reading for run in self._runs.values()]
        return any(each.is_locked and not each.is_detached for each in readings)

    def beginning(
        self, work: Incremental[list[bytes]], reading: Reading, entry: int
    ) -> Incremental[list[bytes] | str]:
        """Run the first portion of a search, after the entry with this index."""
        now_seconds = self._account.host.now_seconds()
        if entry != self._held_entry or now_seconds > self._held_until + PORTION_SECONDS:
            self._held_entry, self._held_since = entry, now_seconds
        run = _Run(reading, work)
        try:
            if (yield from self._running(run, self._held_since + HOLD_SECONDS)) > HOLD_SECONDS / 4:
                run.refusal = DISTURBED  # it had its share, so another attempt would not help
        finally:
            self._held_until = self._account.host.now_seconds()
        if answer := run.answer:
            return answer
        if len(self._runs) >= SEARCHES_MAX:
            run.stop()
            return CROWDED
        return self._keep(secrets.token_hex(8).encode(), run)

    def resuming(self, name: bytes, is_locked: bool) -> Incremental[list[bytes] | str]:
        """Run the next portion. The answer stays until `release`, as a read may be repeated."""
        run = self._runs.pop(name, None)
        if run is None:
            return OUTDATED
        if run.reading.is_outdated:
            run.stop()
            return OUTDATED
        run.reading.is_locked &= is_locked
        if run.is_stopped or run.reading.is_disturbed:
            run.stop()
            return run.refusal
        yield from self._running(run, -math.inf)
        return self._keep(name, run)

    def release(self, name: bytes) -> None:
        """Forget a search, if it is known."""
        if run := self._runs.pop(name, None):
            run.stop()

    def cancel(self) -> None:
        """Forget the searches that still read the keyspace. They begin again."""
        for name in [name for name, run in self._runs.items() if not run.reading.is_detached]:
            self.release(name)

    def review(self) -> None:
        """Stop the searches that cannot succeed, and forget those that were abandoned."""
        for name, run in [*self._runs.items()]:
            is_abandoned = self._account.host.now_seconds() > run.seconds + KEPT_SECONDS
            if is_abandoned or run.reading.is_outdated:
                self.release(name)
            elif run.reading.is_disturbed:
                run.stop()

    def _keep(self, name: bytes, run: _Run) -> list[bytes] | str:
        if run.reading.is_locked:
            run.reading.accept_changes()
        self._runs[name], run.seconds = run, self._account.host.now_seconds()
        return run.answer or PENDING + name.decode()

    def _running(self, run: _Run, held_until: float) -> Incremental[float]:
        """Run a portion; return how long it read indexes. Others may run whenever it yields."""
        host, reading = self._account.host, run.reading
        seconds, read_seconds, total, others = 0.0, 0.0, 0, -1
        first_seconds = host.now_seconds() if reading.is_locked else 0.0
        while run.answer is None:
            if others != len(self._runs):
                copied = sum(each.reading.copied_bytes for each in self._runs.values())
                reading.room_bytes, others = COPIED_BYTES_MAX - copied, len(self._runs)
            began_seconds = host.now_seconds()
            cost = run.advance(min(STEPS_PER_SLICE, PORTION_COST_MIN))
            step_seconds = host.now_seconds() - began_seconds
            seconds += step_seconds
            read_seconds += step_seconds if reading.has_pins else 0.0
            total += cost
            yield cost
            may_stop = reading.is_detached or began_seconds >= held_until
            if reading.is_locked:  # others also wait while the shard serves its other groups
                may_stop, seconds = True, began_seconds + step_seconds - first_seconds
            if may_stop and seconds > PORTION_SECONDS and total > PORTION_COST_MIN:
                break
        return read_seconds
