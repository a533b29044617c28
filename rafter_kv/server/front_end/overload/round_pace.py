"""The rules for cross-group transactions that queue because of load.

They are those of a route's backlog: a long pipeline only waits, and a transaction is refused once
its client is about to give up. Interactive commits then get shorter, so that others are in time.
"""

from typing import Final, final

from rafter_core.sessions.outcome import RequestOutcome
from rafter_kv.server.front_end.in_flight.transaction import Transaction
from rafter_kv.server.front_end.overload.control import OVERLOADED
from rafter_kv.server.front_end.overload.script_costs import ScriptCosts
from rafter_kv.server.transactions.deadlines import Deadlines
from rafter_kv.server.transactions.outcomes import EXPIRED

INTERACTIVE_MEMBERS_MAX: Final = 64
_WORK_SECONDS: Final = 0.15
"""How much longer than two of the quickest a commit may take, while clients give up."""
_REFUSING_SECONDS: Final = 2.0
_TIMEOUTS_MAX: Final = 16
_BLIND_TIMEOUTS_MAX: Final = 3


@final
class RoundPace:
    """Follows the commits of one shard."""

    def __init__(self, deadlines: Deadlines) -> None:
        self._deadlines = deadlines
        self.costs = ScriptCosts()
        self.members_max = INTERACTIVE_MEMBERS_MAX
        """Of an interactive commit."""
        self.usual_seconds = 0.0
        """The time of recent interactive commits, up to half of the timeout."""
        self._least_seconds = float("inf")
        self._committed_seconds = self._refused_seconds = float("-inf")

    def note_commit(self, seconds: float, interactive_count: int) -> None:
        """Take a commit that has succeeded, with its number of members if it was interactive."""
        self._committed_seconds = now_seconds = self._deadlines.now_seconds()
        if not interactive_count:
            return
        self._least_seconds = min(seconds, 1.01 * self._least_seconds + 1e-4)
        self.usual_seconds = min(
            max(seconds, self.usual_seconds / 2), self._deadlines.timeout_seconds / 2
        )
        target_seconds = _WORK_SECONDS + 2 * self._least_seconds
        if seconds > target_seconds and now_seconds < self._refused_seconds + _REFUSING_SECONDS:
            self.members_max = max(2, int(interactive_count * target_seconds / seconds))
        elif interactive_count >= self.members_max:
            self.members_max = min(self.members_max * 9 // 8 + 1, INTERACTIVE_MEMBERS_MAX)

    def refusal(
        self, transaction: Transaction, is_interactive: bool, commit_seconds: float
    ) -> RequestOutcome | None:
        """Return why a transaction that has waited must not start, if a commit takes so long."""
        deadlines = self._deadlines
        now_seconds = deadlines.now_seconds()
        if self._is_moving() and transaction.source.gives_up_before(now_seconds + commit_seconds):
            self._refused_seconds = now_seconds
            return OVERLOADED
        self.renew(transaction, is_interactive)
        return EXPIRED if deadlines.is_expired(transaction) else None

    def renew(self, transaction: Transaction, is_interactive: bool) -> None:
        """Give part of a long pipeline a new deadline, if it has waited while others committed.

        A shard does not see the commits of others, so scripts get a few timeouts more in any case.
        """
        if not transaction.source.is_loading:
            return
        deadlines, timeout_seconds = self._deadlines, self._deadlines.timeout_seconds
        blind_seconds = _BLIND_TIMEOUTS_MAX * timeout_seconds if is_interactive else 0.0
        waited_seconds = transaction.renewed_seconds
        stalled_seconds = min(waited_seconds, deadlines.now_seconds() - self._committed_seconds)
        has_hope = self._is_moving() or stalled_seconds < blind_seconds
        if has_hope and waited_seconds < _TIMEOUTS_MAX * timeout_seconds:
            used_seconds = deadlines.timeout_seconds - deadlines.left_seconds(transaction)
            transaction.renewed_seconds += used_seconds
            deadlines.start(transaction)

    def _is_moving(self) -> bool:
        deadlines = self._deadlines
        return deadlines.now_seconds() < self._committed_seconds + deadlines.timeout_seconds
