"""The results of a simulation: the history for checks, and the report of a failed run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final

SHOWN_CHARACTERS: Final = 300


class Fault(Enum):
    """The faults that a simulation can inject."""

    CRASH = "crash"
    """A process ends at any instant, and starts again."""
    POWER_LOSS = "power loss"
    """One machine or all of them lose their unsynced writes."""
    PARTITION = "partition"
    """A node is cut off from the others, in one direction or both."""
    PAUSE = "pause"
    """A process stands still."""
    SNAPSHOT = "restart from a snapshot"
    """A node saves its state, and starts again from there."""
    CLOCK_JUMP = "clock jump"
    """The wall clock of a node is set forward or back, by up to two hours."""
    DISK_LOSS = "disk loss"
    """One of at least three nodes restarts with an empty disk, and is replaced."""
    MEMBERSHIP = "membership change"
    """An extra node is added or removed while a member is down."""


ALL: Final = tuple(Fault)


class Outcome(Enum):
    """The outcome of an operation, as its client sees it."""

    DONE = "done"
    NOT_EXECUTED = "not executed"
    UNKNOWN = "unknown"
    """It may have been executed, or may not: a timeout, or the node that was asked has crashed."""


@dataclass(slots=True)
class Operation:
    """A proposed command or a query."""

    node: int
    command: bytes | None
    """None for a query."""
    question: object
    invoked: float
    """In seconds since the beginning of the run, as `completed` is."""
    completed: float | None = None
    outcome: Outcome = Outcome.UNKNOWN
    result: Any = None
    position: int = 0
    """For a completed command, its position in `History.commands`, from 1. For a read, how many
    of those commands it has seen."""


@dataclass(slots=True)
class History:
    """What happened in the run of one seed."""

    seed: int
    operations: list[Operation]
    """In order of their start."""
    commands: list[bytes]
    """All that were executed, in the order of the log."""
    machine: Any
    """A machine that has executed `commands`."""

    @property
    def done(self) -> list[Operation]:
        """The commands that were acknowledged to clients."""
        return [
            operation
            for operation in self.operations
            if operation.command is not None and operation.outcome is Outcome.DONE
        ]


@dataclass(frozen=True, slots=True)
class Finding:
    """The kind of violation."""

    what: str
    details: Sequence[str] = ()
    cause: str = ""


class SimulationFailed(AssertionError):
    """A machine or a check has failed in a simulation. The text describes the run."""

    def __init__(
        self, seed: int, finding: Finding, story: Sequence[str], commands: Sequence[bytes]
    ) -> None:
        self.seed = seed
        self.commands = commands
        """All that were executed until then, in the order of the log."""
        self.finding = finding
        lines = [f"seed {seed}: {finding.what}", ""]
        if story:
            lines += ["What happened, in seconds of virtual time:", *story, ""]
        if finding.details:
            lines += ["What differs:", *(f"  {line}" for line in finding.details), ""]
        if finding.cause:
            lines += [f"Likely cause: {finding.cause}", ""]
        lines.append(f"To reproduce: simulate(..., seeds=[{seed}])")
        super().__init__("\n".join(lines))


@dataclass(slots=True)
class Report:
    """What a successful simulation covered."""

    seeds: list[int] = field(default_factory=list)
    commands: int = 0
    """How many were executed."""
    questions: int = 0
    """How many were answered."""
    faults: Counter[Fault] = field(default_factory=Counter)
    seconds: float = 0.0
    """Virtual time."""

    def __str__(self) -> str:
        faults = ", ".join(f"{fault.value} {count}" for fault, count in self.faults.items())
        return (
            f"{len(self.seeds)} seeds, {self.commands} commands, {self.questions} answers, "
            f"{self.seconds:.0f} s of virtual time\nfaults: {faults or 'none'}"
        )


def shown(value: object) -> str:
    """Format a value for a report, truncated if it is long."""
    text = repr(value)
    if len(text) <= SHOWN_CHARACTERS:
        return text
    return f"{text[:SHOWN_CHARACTERS]}... ({len(text)} characters)"
