"""Records the commands that replicas execute, and checks that they agree.

A `WatchedMachine` wraps the user's machine. Commands are numbered to track their execution, and
states are compared after each `apply`.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from itertools import chain, count
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from rafterd.library.api.machine import Capture, is_capture
from rafterd.library.api.values import pack_value, unpack_value
from rafterd.testing.replaying import (
    KEPT_BYTES_MAX,
    MachineFactory,
    Step,
    close,
    execute,
    has_own_comparison,
    is_on_disk,
    kept,
    snapshot_of,
    state_of,
)
from rafterd.testing.report import Finding, shown

NUMBER_BYTES: Final = 8


class Difference(NamedTuple):
    """Two machines that have executed the same commands, and are not the same."""

    position: int
    """How many commands they have executed."""
    names: tuple[str, str]
    """Which machines these are."""
    results: tuple[bytes, bytes] | None
    """The results of the last command, if they differ; otherwise the states do."""
    states: tuple[bytes, bytes]
    begun_at: int = 0
    """The number of commands in the snapshot from which the first machine started."""
    is_elsewhere: bool = False
    """Whether the first machine is in another process, with other hashes and clocks."""


class MachineHost(Protocol):
    """Where a machine runs: `rafterd.testing.hosts.Host`."""

    name: str

    def tell(self, event: str) -> None:
        """Add a line to the story of the run."""

    def clocks(self) -> AbstractContextManager[None]:
        """Let the code within read the clocks of this place."""


class _Seen(NamedTuple):
    state: bytes
    name: str


def numbered(number: int, command: bytes) -> bytes:
    """Return a command with its number, as a `WatchedMachine` expects it."""
    return number.to_bytes(NUMBER_BYTES, "big") + command


class Ledger:
    """The commands that were executed in a run, with their results and the states after them.

    `found` receives a problem, and `differ` a pair of diverged machines. Each is called once.
    """

    def __init__(
        self, found: Callable[[Finding], None], differ: Callable[[Difference], None]
    ) -> None:
        self.steps: list[Step] = []
        self.commands: list[bytes] = []
        self.numbers: list[int] = []
        self.results: list[bytes] = []
        self.states: dict[int, _Seen] = {}
        """By number of executed commands. Large states are only sampled."""
        self.snapshot: tuple[int, bytes] | None = None
        """A position in the middle of the run, and the snapshot there."""
        self.has_small_states = True
        """Whether states are small enough to compare at every opportunity."""
        self.own_numbers = count(1 << 32)
        """For the commands that machines plan."""
        self.found = found
        self.differ = differ
        self._places: dict[int, int] = {}
        self._next_look = 0
        self._firsts: list[tuple[str, int]] = []
        """For each result: the machine that gave it first, and the snapshot that it began with."""

    def executed(
        self, machine: WatchedMachine, entry: int, numbers: list[int], commands: list[bytes],
        results: list[bytes],
    ) -> None:  # fmt: skip
        """Record a call of `apply`, and compare it with the same call on other nodes."""
        begin, end = machine.position - len(commands), machine.position
        if end > len(self.commands):
            self._add(machine, Step(end, entry, commands, machine.log_time), numbers, results)
            return
        if self.numbers[begin:end] != numbers:
            self.found(Finding(f"{machine.name} has applied different commands from the others"))
        for at, result in enumerate(results, begin):
            if result != self.results[at]:
                state = state_of(machine.machine)
                names, both = (machine.name, "the others"), (result, self.results[at])
                first, begun_at = self._firsts[at]
                if begun_at and not machine.begun_at:  # the restored machine is the suspect
                    names, both = (first, machine.name), (both[1], both[0])
                begun_at = machine.begun_at or begun_at
                self.differ(Difference(at + 1, names, both, (state, state), begun_at))
                return
        self.compare(machine)

    def _add(
        self, machine: WatchedMachine, step: Step, numbers: list[int], results: list[bytes]
    ) -> None:
        for place, number in enumerate(numbers, len(self.numbers) + 1):
            if self._places.setdefault(number, place) != place:
                self.found(
                    Finding(
                        f"command {place}, {shown(step.commands[0])}, was executed before, as "
                        f"command {self._places[number]}"
                    )
                )
        self.steps.append(step)
        self.commands += step.commands
        self.numbers += numbers
        self.results += results
        self._firsts += [(machine.name, machine.begun_at)] * len(results)
        if step.position >= self._next_look:
            state = state_of(machine.machine)
            self.states[step.position] = _Seen(kept(state), machine.name)
            self._next_look = step.position + 1 + len(state) // KEPT_BYTES_MAX
            self.has_small_states = len(state) <= KEPT_BYTES_MAX

    def compare(self, machine: WatchedMachine) -> None:
        """Compare a machine's state with that of the first machine to reach this position."""
        seen = self.states.get(machine.position)
        if seen is None:
            return
        state = state_of(machine.machine)
        if kept(state) != seen.state:
            is_same = machine.name == seen.name
            names = (machine.name, f"{seen.name} before it crashed" if is_same else seen.name)
            states = (state, seen.state)
            self.differ(Difference(machine.position, names, None, states, machine.begun_at))

    def acknowledged(self, number: int, position: int) -> None:
        """Record that a client has received a command's result."""
        if self._places.get(number) != position:
            self.found(Finding(f"command {position} was acknowledged and is missing"))


class WatchedMachine:
    """The machine of a user on one node, since the node has started. It has the same methods."""

    def __init__(self, place: MachineHost, machine: Any, ledger: Ledger) -> None:
        self.name = place.name
        self.machine = machine
        self.position = 0
        """How many commands it has executed."""
        self.begun_at = 0
        """How many of these commands were restored from a snapshot."""
        self._ledger = ledger
        self._place = place
        self.log_time = 0.0
        if hasattr(machine, "describe_program") and hasattr(machine, "plan_command"):
            self.describe_program = machine.describe_program
            self.accepts_program = getattr(machine, "accepts_program", None)

    def set_log_time(self, seconds: float) -> None:
        """Keep the time for the next commands."""
        self.log_time = seconds

    def plan_command(self, programs: Mapping[int, bytes | None]) -> tuple[float, bytes] | None:
        """Return the machine's own next command, with a number that no client uses."""
        with self._blamed("plan_command", lambda: f"the state after command {self.position}"):
            planned = self.machine.plan_command(programs)
        return planned and (planned[0], numbered(next(self._ledger.own_numbers), planned[1]))

    def apply(self, commands: Sequence[bytes]) -> list[Any]:
        """Execute commands, and return each result with its command's position."""
        return self._execute(0, commands)

    def _execute(self, entry: int, numbered_commands: Sequence[bytes]) -> list[Any]:
        numbers = [int.from_bytes(each[:NUMBER_BYTES], "big") for each in numbered_commands]
        commands = [each[NUMBER_BYTES:] for each in numbered_commands]
        begin = self.position
        with self._blamed("apply", lambda: f"command {begin + 1}, {shown(commands)}"):
            results = execute(self.machine, entry, commands, self.log_time)
            if len(results) != len(commands):
                raise ValueError(f"{len(results)} results for {len(commands)} commands")
        self.position += len(commands)
        with self._blamed("snapshot", lambda: f"the state after command {self.position}"):
            self._ledger.executed(self, entry, numbers, commands, results)
        return [
            [position, unpack_value(result)] for position, result in enumerate(results, begin + 1)
        ]

    def query(self, question: Any) -> Any:
        """Return the number of executed commands, and the answer to the query, if any."""
        if not question:
            return [self.position, None]
        is_small = self._ledger.has_small_states
        before = state_of(self.machine) if is_small else b""
        with self._place.clocks():
            answer = self.machine.query(question[0])
        if is_small and state_of(self.machine) != before:
            self._ledger.found(
                Finding(
                    f"`query` has changed the state of {self.name}",
                    [f"the query was {shown(question[0])}"],
                    "a query runs on one node only: change the state with a command",
                )
            )
        return [self.position, unpack_value(pack_value(answer))]

    def snapshot(self) -> Iterable[bytes] | Capture:
        """Return the position, followed by the snapshot of the application's machine."""
        header = self.position.to_bytes(NUMBER_BYTES, "big")
        with self._blamed("snapshot", lambda: f"the state after command {self.position}"):
            state = self.machine.snapshot()
            if is_capture(state):
                return _WatchedCapture(header, state, snapshot_of(self.machine), self)
            return [header, *state]

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state with a snapshot."""
        rest = iter(chunks)
        header = b""
        while len(header) < NUMBER_BYTES:
            header += next(rest)
        begun_at = int.from_bytes(header[:NUMBER_BYTES], "big")
        with self._blamed("restore", lambda: f"the snapshot after command {begun_at}"):
            self.machine.restore(chain([header[NUMBER_BYTES:]], rest))
        self.position = self.begun_at = begun_at
        self._place.tell(f"{self.name} restores the snapshot taken after command {begun_at}")
        self._ledger.compare(self)

    def close(self) -> None:
        """Let the machine close its files, if it can."""
        close(self.machine)

    def changed_while_read(self) -> None:
        """Report a snapshot that changed while it was read."""
        self._ledger.found(changed_while_written(self.name))

    def _blamed(self, method: str, on_what: Callable[[], str]) -> _Blame:
        return _Blame(self, method, on_what, self._ledger, self._place.clocks())


class _Blame:
    """Reports exceptions from the user's machine."""

    def __init__(
        self,
        machine: WatchedMachine,
        method: str,
        on_what: Callable[[], str],
        ledger: Ledger,
        clocks: AbstractContextManager[None],
    ) -> None:
        self._clocks = clocks
        self._machine = machine
        self._method = method
        self._on_what = on_what
        self._ledger = ledger

    def __enter__(self) -> None:
        """Let the machine's host have its own clocks."""
        self._clocks.__enter__()

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._clocks.__exit__(None, None, None)
        if isinstance(error, Exception):
            lines = _told_without_us(error)
            what = f"`{self._method}` raised {error!r} on {self._machine.name}"
            self._ledger.found(Finding(what, [f"at {self._on_what()}", *lines]))


def changed_while_written(name: str) -> Finding:
    """Return the complaint about a machine whose `Capture` changes."""
    return Finding(
        f"a snapshot of {name} has changed while it was written",
        cause="the `Capture` reads what `apply` changes: copy it in `snapshot`",
    )


def _told_without_us(error: Exception) -> list[str]:
    """Return the traceback of an error without the lines of this package at its beginning."""
    at = error.__traceback__
    own = str(Path(__file__).parent)
    while at is not None and at.tb_frame.f_code.co_filename.startswith(own):
        at = at.tb_next
    return "".join(traceback.format_exception(type(error), error, at)).splitlines()


class _WatchedCapture:
    """A capture that is checked for changes."""

    def __init__(
        self, header: bytes, state: Capture, expected: bytes, machine: WatchedMachine
    ) -> None:
        self._header = header
        self._state = state
        self._expected = kept(expected)
        self._machine = machine

    def chunks(self) -> Iterator[bytes]:
        """Return the position and the state."""
        yield self._header
        parts = []
        for chunk in self._state.chunks():
            parts.append(chunk)
            yield chunk
        if (
            not has_own_comparison(self._machine.machine)
            and kept(b"".join(parts)) != self._expected
        ):
            self._machine.changed_while_read()

    def close(self) -> None:
        """Release the state."""
        self._state.close()


class _WatchedOnDisk(WatchedMachine):
    """The same for a machine on disk. Each start has an empty one."""

    def applied_index(self) -> int:
        """Return the index that the machine has stored."""
        index: int = self.machine.applied_index()
        return index

    def apply_at(self, index: int, commands: Sequence[bytes]) -> list[Any]:
        """Execute commands as `apply` does."""
        return self._execute(index, commands)


def watched(place: MachineHost, make: MachineFactory, ledger: Ledger) -> WatchedMachine:
    """Return a new machine of the user, watched."""
    with place.clocks():
        machine = make()
    kind = _WatchedOnDisk if is_on_disk(machine) else WatchedMachine
    return kind(place, machine, ledger)
