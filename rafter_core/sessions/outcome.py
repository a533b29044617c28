"""What became of a request. Callers decide by its status, never by the text of an error."""

from __future__ import annotations

from enum import Enum, auto


class Status(Enum):
    """Whether a request was executed. Only DONE and UNKNOWN ones can have had an effect."""

    DONE = auto()
    UNKNOWN = auto()
    """It may have been executed, or may be later."""
    UNAVAILABLE = auto()
    """No leader has answered."""
    UNSERVED = auto()
    """This node cannot reach the group until an operator acts."""
    CONFLICT = auto()
    """Other requests were in its way. Another attempt may succeed."""
    REFUSED = auto()
    """It exceeds a limit."""
    MOVED = auto()
    """It was routed by an outdated table."""
    WATCH_FAILED = auto()
    """A condition that the client has set no longer holds. Another attempt would fail too."""


class RequestOutcome(str):
    """A status with the line that tells it to a client. It can stand in place of any result.

    No state machine returns this type, so an application's own error is never mistaken for it.
    """

    __slots__ = ("line", "status")

    line: str
    """The text as a plain string, for messages to other processes."""
    status: Status

    def __new__(cls, status: Status, line: str) -> RequestOutcome:  # noqa: PYI034 - no subclasses
        """Make an outcome that is equal to `line`."""
        outcome = super().__new__(cls, line)
        outcome.line, outcome.status = line, status
        return outcome

    @property
    def is_outage(self) -> bool:
        """Whether a group could not be reached."""
        return self.status in (Status.UNKNOWN, Status.UNAVAILABLE, Status.UNSERVED)


def status_of(result: object) -> Status:
    """Return the status of a command. Any result of its own, even an error, counts as DONE."""
    return result.status if type(result) is RequestOutcome else Status.DONE
