"""The interface of a state machine that a group's service uses."""

from collections.abc import Mapping, Sequence
from typing import Any

from mypy_extensions import mypyc_attr

from rafter_kv.machine.batch import Batch
from rafter_kv.results import Arguments, Portions
from rafter_kv.state.transactions import Hold, Outcome


@mypyc_attr(allow_interpreted_subclasses=True)
class ServedMachine:
    """A state machine that gets batches of commands, and executes each batch once."""

    has_long_results: bool = False
    """Whether `Portions` are among the results since this was last set to False.

    Until they are made, no further entry may be applied.
    """

    @property
    def stamp_ms(self) -> int:
        """The log's time: the latest stamp of an applied entry. It never goes back."""
        raise NotImplementedError

    @property
    def next_deadline_ms(self) -> int | None:
        """When the leader has to propose an entry because of its stamp; None for never."""
        raise NotImplementedError

    def forgets(self, session: int, now_ms: int) -> bool:
        """Tell whether a session was forgotten lately, or is before a batch with this stamp runs.

        Its first batch must not be proposed again: it would run as that of a new session.
        """
        raise NotImplementedError

    @property
    def holds(self) -> Mapping[int, Hold]:
        """The parts of undecided transactions over several groups, whose keys are held.

        See docs/internals/transactions.md; machines without such transactions have none.
        """
        return {}

    @property
    def outcomes(self) -> Mapping[int, Outcome]:
        """The transactions that this group has decided, and others have yet to finish."""
        return {}

    @property
    def epoch(self) -> int:
        """Requests that an older slot table has routed here must be refused."""
        return 0

    def packed_table(self) -> bytes:
        """Return the slot table of `epoch`, if that is not 0."""
        return b""

    def owns(self, key: bytes) -> bool:  # noqa: ARG002 - overridden
        """Tell whether a key that some table has routed here still belongs here."""
        return True

    def lookup(self, query: object) -> list[Any]:
        """Evaluate reads: `query` is (commands, now_ms), the result one value for each command."""
        raise NotImplementedError

    def look_up_some(self, commands: Sequence[Arguments], now_ms: int) -> list[Any]:
        """Do as `lookup` for the first commands: one at least, and all if there is time."""
        return self.lookup((commands, now_ms))

    def admit(self, batch: Batch, pending: Sequence[Batch]) -> Batch:  # noqa: ARG002 - overridden
        """Return the batch to propose behind `pending`: see `rafter_kv.machine.admission`."""
        return batch

    def is_late(self) -> bool:
        """Tell whether further commands should wait for the next turn of the event loop."""
        return False

    def takes_pieces(self) -> bool:
        """Tell whether all replicas can apply a batch that comes in pieces."""
        return False

    def take_counts(self) -> tuple[int, int, int]:
        """Return how many keys were found, not found and expired since this was last asked."""
        return 0, 0, 0

    def await_key(self, database: int, key: bytes) -> None:
        """Watch a key for commands that wait for it. No part of the state; for a leader.

        Like the next five methods, this is for machines that have such commands.
        """
        raise NotImplementedError

    def forget_key(self, database: int, key: bytes) -> None:
        """Watch a key no longer."""
        raise NotImplementedError

    def take_touched(self) -> list[tuple[int, bytes]]:
        """Return the watched keys whose members have changed since this was last asked."""
        raise NotImplementedError

    def kind_of_key(self, database: int, key: bytes) -> tuple[str, int]:
        """Return the type of a key's value and the number of its members; "" without the key."""
        raise NotImplementedError

    def has_news(self, database: int, key: bytes, seen: bytes) -> bool:
        """Return whether a stream has later entries than the id `seen`."""
        raise NotImplementedError

    def count_undelivered(self, database: int, key: bytes, group: bytes, count_max: int) -> int:
        """Count, up to a limit, the entries that are new to a consumer group; -1 if it is gone."""
        raise NotImplementedError

    def are_unchanged(self, watched: Sequence[bytes], now_ms: int) -> bool:
        """Tell whether the keys that a client watches are as they were; for a leader.

        `watched` is what follows `TOGETHER` in a transaction.
        """
        raise NotImplementedError

    def let_go_of_source(self, result: Portions) -> None:
        """Free a long result that was sent, and what it was made from, unless others hold them."""

    def let_go(self, commands: Sequence[Arguments]) -> None:
        """Free the commands of a large batch, when they are no longer used."""
