"""The record of a transaction: a MULTI, a multi-key command, a pipeline or a script."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol, TypeAlias

from rafter_core.sessions.outcome import Outcome
from rafter_core.slices import STEPS_PER_SLICE, Work
from rafter_kv.results import Arguments, Result
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies
from rafter_kv.slots import slot_of

End: TypeAlias = Callable[[Outcome], None]
Watched: TypeAlias = dict[tuple[int, bytes], bytes]
"""The tokens of watched keys, by database and key."""


class Step:
    """A data command with its canonical name and a valid arity, and where its result belongs.

    In a pipeline, it may also be the TRANSACTION header of a small MULTI.
    """

    __slots__ = ("command", "database", "hash_slot", "position", "slot")

    def __init__(self, database: int, command: list[bytes], slot: Replies, position: int) -> None:
        self.database = database
        self.command = command
        self.slot = slot
        self.position = position
        self.hash_slot = -1
        """The hash slot of a short single-key command, if already computed."""

    def deliver(self, result: Result) -> None:
        """Put the result in its place, and complete the slot if that was the last."""
        slot = self.slot
        slot.replies[self.position] = result
        slot.waiting -= 1
        if not slot.waiting:
            slot.complete()


class Transaction:
    """Commands of one client that take effect in order. It ends exactly once: see `finish`."""

    __slots__ = (
        "deadline_seconds",
        "end",
        "is_atomic",
        "is_interactive",
        "is_small",
        "messages",
        "source",
        "steps",
        "user",
        "watched",
    )

    def __init__(self, source: CommandSource, steps: list[Step], end: End | None = None) -> None:
        self.source = source
        self.steps = steps
        self.end = end
        self.user = b""
        """The rules that its scripts obey: see `User.packed_rules`."""
        self.watched: Watched | None = None
        self.deadline_seconds = 0.0
        """It does not start after this time. If 0, the coordinator sets it."""
        self.is_atomic = False
        """Whether a refusal of one command refuses all, as in a MULTI."""
        self.is_small = False
        """Whether it is a MULTI that may share a batch with other commands."""
        self.is_interactive = False
        """Whether it is known to need an interactive commit, whatever its commands declare."""
        self.messages: dict[int, list[list[bytes]]] | None = None
        """If not None, scripts leave their PUBLISH and SPUBLISH commands here, by the position of
        their step, for `end` to send."""

    def watched_by_group(self, group_by_slot: Sequence[int]) -> dict[int, list[bytes]]:
        """Return the database, key and token of each watched key, in one flat list per group."""
        found: dict[int, list[bytes]] = {}
        for (database, key), token in (self.watched or {}).items():
            found.setdefault(group_by_slot[slot_of(key)], []).extend((b"%d" % database, key, token))
        return found

    def finish(self, outcome: Outcome, results: list[Result] | None = None) -> None:
        """Deliver the results, or else the outcome in place of each, and then call `end`."""
        for at, step in enumerate(self.steps):
            step.deliver(outcome if results is None else results[at])
        if self.end is not None:
            self.end(outcome)

    def finishing(self, outcome: Outcome, results: list[Result]) -> Work:
        """Like `finish`, but incremental. The steps are removed, so that they are freed too."""
        steps = self.steps
        while steps:
            step = steps.pop()
            step.deliver(results[len(steps)])
            if not len(steps) % STEPS_PER_SLICE:
                yield STEPS_PER_SLICE // 8
        self.finish(outcome)


class TransactionRunner(Protocol):
    """Implemented by `rafter_kv.server.transactions.coordinator.Coordinator`."""

    def is_needed(self, command: Arguments) -> bool:
        """Return whether a data command may use the values of several groups, as scripts may."""

    def submit(self, transaction: Transaction) -> None:
        """Execute a transaction.

        Unless its plan `is_plain`, the client's earlier commands must be answered, and later ones
        must wait.
        """
