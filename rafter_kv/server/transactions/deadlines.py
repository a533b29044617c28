"""The deadlines of transactions: every rule that gives one time, or takes it away.

A transaction has the request timeout (T, 4 s by default) for all its queues, lock waits and
attempts together. No attempt begins in the last 0.5 s, or the last T/3 if that is less: the client
then gets -BUSY, and nothing was executed. Each request on a lane carries this deadline, and the
router's rules apply from there (`rafterd/kv_service/router/deadlines.py`).

| # | Event                             | Who gets time      | How much        | Upper bound       |
|---|-----------------------------------|--------------------|-----------------|-------------------|
| 1 | It is first submitted             | the transaction    | T               | once              |
| 2 | It is planned again, or retried   | nobody             |                 |                   |
| 3 | It has waited or met a conflict,  | a bulk load        | T               | until it has been |
|   | and this shard committed within T |                    |                 | put off by 16 T   |
| 4 | The same, without such a commit   | the scripts of a   | T               | until 3 T without |
|   |                                   | bulk load          |                 | a commit          |
| 5 | It has itself run for over T/2    | the transaction    | T               | 8 times in all for|
| 6 | It has run, and begins to commit  | the scripts of a   | T               | rows 5 and 6      |
|   |                                   | bulk load          |                 |                   |
| 7 | It is large, and has been divided | the transaction    | T               | once per division |
| 8 | A phase of a backup or of a large | that commit        | T, at least 4 s | its phases; the   |
|   | static commit begins              |                    |                 | last gets twice   |
| 9 | It moves to another shard         | the copy there     | what is left    | its own deadline  |

Members of a shared commit have the earliest of their deadlines. The steps that abort or finish a
commit have a timeout of their own, since they release locks.

The tests of the rows:

1. test_time_in_the_queue_and_behind_locks_counts
2. test_all_attempts_share_one_deadline
3. test_a_bulk_load_gets_a_bounded_number_of_timeouts
4. test_a_load_waits_for_a_long_transaction_only_while_that_runs_once
5. test_a_long_script_finishes_and_those_that_it_delays_are_refused
6. test_running_renews_a_deadline_eight_times
7. test_the_time_for_dividing_a_large_command_does_not_count
8. test_a_large_commit_has_time_for_each_phase
9. test_a_relocated_transaction_keeps_the_time_that_it_has_left
"""

from collections.abc import Callable
from typing import Final

from rafter_kv.data.script_requests import reserve_seconds
from rafter_kv.server.front_end.in_flight.transaction import Transaction

SHARED_PART_MIN: Final = 0.5
"""A write that is submitted again passes its deadline on to its batch, if it has this much of the
timeout left. With less it commits alone, which is slow but makes no other client time out."""
FINISH_PHASES: Final = 2
"""All participants execute their commands in the last phase, maybe on one core."""
_PHASE_SECONDS_MIN: Final = 4.0
_TIMEOUTS_MAX: Final = 16
_BLIND_TIMEOUTS_MAX: Final = 3
_RENEWALS_MAX: Final = 8


class Deadlines:
    """Starts, renews and checks the deadlines of one shard's transactions."""

    def __init__(self, now_seconds: Callable[[], float], timeout_seconds: float) -> None:
        self.now_seconds = now_seconds
        self.timeout_seconds = timeout_seconds
        self.phase_seconds = max(timeout_seconds, _PHASE_SECONDS_MIN)
        """Row 8: the time for each phase of a backup or a large transaction."""
        self.committed_seconds = float("-inf")
        """When a cross-group commit of this shard last succeeded."""
        self._reserve_seconds = reserve_seconds(timeout_seconds)

    # Giving time ------------------------------------------------------------------------------

    def start(self, transaction: Transaction) -> None:
        """Rows 1 and 7: give a transaction the whole timeout from now on."""
        transaction.deadline_seconds = self.now_seconds() + self.timeout_seconds

    def renew_after_waiting(self, transaction: Transaction, is_interactive: bool) -> None:
        """Rows 3 and 4: give part of a bulk load a new deadline.

        A shard does not see the commits of others, so scripts get a few timeouts more in any case.
        """
        if not transaction.source.only_waits:
            return
        timeout_seconds = self.timeout_seconds
        blind_seconds = _BLIND_TIMEOUTS_MAX * timeout_seconds if is_interactive else 0.0
        waited_seconds = transaction.renewed_seconds
        stalled_seconds = min(waited_seconds, self.now_seconds() - self.committed_seconds)
        has_hope = self.has_recent_commit() or stalled_seconds < blind_seconds
        if has_hope and waited_seconds < _TIMEOUTS_MAX * timeout_seconds:
            transaction.renewed_seconds += timeout_seconds - self.left_seconds(transaction)
            self.start(transaction)

    def has_run_long(self, began_seconds: float) -> bool:
        """Row 5: return whether an execution that began then has earned a new deadline."""
        return self.now_seconds() - began_seconds > self.timeout_seconds / 2

    def renew_after_running(self, transaction: Transaction, renewals: int) -> None:
        """Rows 5 and 6: let an executed transaction commit. `renewals` includes this one."""
        if renewals <= _RENEWALS_MAX:
            self.start(transaction)

    def resume(self, transaction: Transaction, left_seconds: float) -> None:
        """Row 9: give a transaction from another shard the time that it had left there."""
        transaction.deadline_seconds = self.now_seconds() + left_seconds

    # Checking ---------------------------------------------------------------------------------

    def has_recent_commit(self) -> bool:
        """Return whether a cross-group commit of this shard has succeeded within the timeout."""
        return self.now_seconds() < self.committed_seconds + self.timeout_seconds

    def left_seconds(self, transaction: Transaction) -> float:
        """Return the time until the deadline; negative once that has passed."""
        return transaction.deadline_seconds - self.now_seconds()

    def has_waited(self, transaction: Transaction) -> bool:
        """Return whether a transaction has too little time left to share a batch."""
        return self.left_seconds(transaction) < self.timeout_seconds * SHARED_PART_MIN

    def is_expired(self, transaction: Transaction) -> bool:
        """Return whether it is too late to begin an attempt."""
        return self.left_seconds(transaction) < self._reserve_seconds
