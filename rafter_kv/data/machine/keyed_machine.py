"""The state machine interface that key locks and wait queues use."""

from collections.abc import Mapping

from mypy_extensions import mypyc_attr

from rafter_core.sessions.served_machine import ServedMachine
from rafter_kv.data.state.transactions import CommittedTransaction, Hold


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyedMachine(ServedMachine):
    """A state machine with keys, which clients may lock or wait for."""

    @property
    def holds(self) -> Mapping[int, Hold]:
        """The prepared parts of undecided cross-group transactions, whose keys are locked.

        See docs/internals/transactions.md; machines without such transactions have none.
        """
        return {}

    @property
    def outcomes(self) -> Mapping[int, CommittedTransaction]:
        """The transactions that this group has decided, and others have yet to finish."""
        return {}

    @property
    def is_mid_entry(self) -> bool:
        """Whether an entry is half applied. Its keys must not be read then."""
        return False

    @property
    def epoch(self) -> int:
        """Requests that an older slot table has routed here must be refused."""
        return 0

    def owns(self, key: bytes) -> bool:  # noqa: ARG002 - overridden
        """Return whether this group still owns a key that was routed here."""
        return True

    def await_key(self, database: int, key: bytes) -> None:
        """Watch a key for blocked commands. For the leader; not replicated state."""
        raise NotImplementedError

    def forget_key(self, database: int, key: bytes) -> None:
        """Watch a key no longer."""
        raise NotImplementedError

    def take_touched(self) -> list[tuple[int, bytes]]:
        """Return the watched keys whose members have changed since the last call."""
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

    def count_idle(
        self, database: int, key: bytes, group: bytes, until_ms: int, count_max: int
    ) -> tuple[int, int | None]:
        """Count, up to a limit, the pending entries that were delivered at `until_ms` or before.

        Also returns the next time of delivery. The count may be too high, but not right after an
        XREADGROUP CLAIM that has found nothing.
        """
        raise NotImplementedError
