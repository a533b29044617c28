"""What a shard reports about an interactive commit that it ran for another: see `relocation.py`."""

from enum import Enum, auto
from typing import Any, NamedTuple, TypeAlias

from rafter_core.sessions.outcome import RequestOutcome, Status


class Declined(Enum):
    """Why the client's shard has to execute the commit itself."""

    NOT_NOW = auto()
    LARGE_RESULTS = auto()


class MemberReport(NamedTuple):
    """One transaction of the commit. Without `results` it was refused with the error `line`."""

    renewals: int
    line: str
    results: list[Any] | None
    times: list[int] | None = None
    """The execution time of each step."""
    may_publish: bool = True
    """Sent with `times`: whether its effects may have a message."""


class Executed(NamedTuple):
    """The commands have run, and their workspaces await the commit."""

    workspaces: list[Any]
    """The argument for `Participants.adopt`."""
    steps: int
    members: list[MemberReport | None]
    """In the order of the request; None for those that were postponed."""


Report: TypeAlias = Executed | Declined | RequestOutcome
"""An outcome means that the whole commit has failed."""


def encode_report(report: Report) -> list[Any]:
    """Return the result of an EXECUTE."""
    if isinstance(report, Declined):
        return [None] if report is Declined.LARGE_RESULTS else []
    if isinstance(report, RequestOutcome):
        return [report.status.name, report.line]
    rows = [[] if each is None else [*each][: 5 if each.times else 3] for each in report.members]
    return [report.workspaces, report.steps, rows]


def decode_report(result: list[Any]) -> Report:
    """Decode the result of an EXECUTE."""
    if len(result) < 2:
        return Declined.LARGE_RESULTS if result else Declined.NOT_NOW
    if len(result) == 2:
        status, line = result
        return RequestOutcome(Status[status], line)
    workspaces, steps, rows = result
    return Executed(workspaces, steps, [MemberReport(*row) if row else None for row in rows])
