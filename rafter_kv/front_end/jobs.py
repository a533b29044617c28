"""Work for the coordinator of interactive transactions, as connections see it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple, Protocol

from rafter_kv.front_end.reply_slot import Replies
from rafter_kv.results import Arguments, Result
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.front_end.user import User


class Step(NamedTuple):
    """A data command with its canonical name and a right arity, and where its result belongs."""

    database: int
    command: list[bytes]
    position: int


class Job:
    """Commands of one client that are executed in order, and commit together.

    `end` is called once: with OK after the results were delivered to `slot`, otherwise with an
    error or CHANGED. Without it, the error becomes the result of each command.
    """

    def __init__(
        self, slot: Replies, user: User | None = None, end: Callable[[Result], None] | None = None
    ) -> None:
        self.slot = slot
        self.user = b"" if user is None else user.packed_rules
        self.end = end
        self.steps: list[Step] = []
        self.is_multi = False
        """Whether it is a MULTI, which is refused as a whole when memory is full."""
        self.watched: dict[int, list[bytes]] = {}
        """By group: database, key and token of each watched key."""
        self.messages: dict[int, list[list[bytes]]] | None = None
        """If not None, scripts leave their PUBLISH and SPUBLISH commands here, by the position of
        their step, for `end` to send. All scripts of the job then run at the coordinator."""

    def regroup(self, group_by_slot: Sequence[int]) -> None:
        """Sort `watched` by the current slot table. A key that has moved counts as changed."""
        before, self.watched = self.watched, {}
        for words in before.values():
            for at in range(0, len(words), 3):
                group = group_by_slot[slot_of(words[at + 1])]
                self.watched.setdefault(group, []).extend(words[at : at + 3])


class JobRunner(Protocol):
    """Implemented by `rafter_kv.transactions.coordinator.Coordinator`."""

    def is_needed(self, command: Arguments) -> bool:
        """Tell whether a data command may use the values of several groups, as scripts may."""

    def submit(self, job: Job) -> None:
        """Execute a job. Earlier commands of its client must be answered, and later ones wait."""
