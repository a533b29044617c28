"""Sizes the shared commits of cross-group transactions, while these queue because of load.

A transaction is refused before it takes locks if its client is about to give up. Interactive
commits then get fewer members, so that the remaining clients are answered in time.
"""

from typing import Final, final

from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, DropCause
from rafter_kv.server.front_end.overload.script_costs import ScriptCosts

INTERACTIVE_MEMBERS_MAX: Final = 64
_WORK_SECONDS: Final = 0.15
"""How much longer than two of the quickest a commit may take, while clients give up."""
_REFUSING_SECONDS: Final = 2.0


@final
class RoundPace:
    """Follows the commits of one shard."""

    def __init__(self, timeout_seconds: float) -> None:
        self._timeout_seconds = timeout_seconds
        self.costs = ScriptCosts()
        self.members_max = INTERACTIVE_MEMBERS_MAX
        """Of an interactive commit."""
        self.usual_seconds = 0.0
        """The time of recent interactive commits, up to half of the timeout."""
        self._least_seconds = float("inf")
        self._refused_seconds = float("-inf")

    def note_commit(self, seconds: float, interactive_count: int, now_seconds: float) -> None:
        """Take a commit that has succeeded, with its number of members if it was interactive."""
        if not interactive_count:
            return
        self._least_seconds = min(seconds, 1.01 * self._least_seconds + 1e-4)
        self.usual_seconds = min(max(seconds, self.usual_seconds / 2), self._timeout_seconds / 2)
        target_seconds = _WORK_SECONDS + 2 * self._least_seconds
        if seconds > target_seconds and now_seconds < self._refused_seconds + _REFUSING_SECONDS:
            self.members_max = max(2, int(interactive_count * target_seconds / seconds))
        elif interactive_count >= self.members_max:
            self.members_max = min(self.members_max * 9 // 8 + 1, INTERACTIVE_MEMBERS_MAX)

    def would_wait_in_vain(
        self, source: CommandSource, commit_seconds: float, now_seconds: float
    ) -> bool:
        """Return whether a client would give up during a commit. A yes counts as a refusal."""
        is_in_vain = source.may_drop(DropCause.LOAD_SHEDDING, now_seconds + commit_seconds)
        if is_in_vain:
            self._refused_seconds = now_seconds
        return is_in_vain
