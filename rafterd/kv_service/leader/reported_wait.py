"""What a leader knows of the connections that wait in a router for a long script."""

from typing import Final

from rafterd.multiraft.routing.requests import Request

_REPORT_VALID_MS: Final = 120
"""Less than a search runs before it asks, so that it meets no report about an earlier batch."""


class ReportedWait:
    """For how long a router has reported bystanders of one batch, with AWAITED."""

    def __init__(self) -> None:
        self._batch: object = None
        self._since_ms = self._until_ms = 0

    def note(self, report: Request, now_ms: int) -> None:
        """Take a report."""
        batch: object = (report.origin, report.ticket)
        if batch != self._batch:
            self._batch, self._since_ms = batch, now_ms
        self._until_ms = now_ms + _REPORT_VALID_MS

    def waits_ms(self, now_ms: int) -> list[int]:
        """Return the wait, or nothing if there is no recent report."""
        return [now_ms - self._since_ms] if now_ms < self._until_ms else []
