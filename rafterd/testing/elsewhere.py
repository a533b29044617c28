"""Replays commands in another process, with a different hash seed and different clocks.

All nodes of a simulation are in one process, where every set has the same order for all of them. In
production each node has its own.
"""

from __future__ import annotations

import datetime as dt
import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgpack

import rafterd.testing.references as references
from rafterd.testing.replaying import MachineFactory, Step, execute, kept, new_machine, state_of

SECONDS_MAX: Final = 60.0
CLOCK_AHEAD_SECONDS: Final = 400 * 86400.0
ZONES: Final = {"UTC-13": 13, "UTC+11": -11}
"""TZ values with their UTC offsets in hours. One of them is always on another date."""
PROGRAM: Final = (
    "import json, sys; sys.path[:] = json.loads(sys.argv[1]); "
    "from rafterd.testing.elsewhere import main; main()"
)


class NotExecutedElsewhere(Exception):
    """The machine cannot be created in another process. The text says why."""


class Executed(NamedTuple):
    """The commands of one run, and their results."""

    steps: Sequence[Step]
    results: Sequence[bytes]
    states: dict[int, bytes]
    """By number of executed commands, as `kept` returns them."""
    snapshot: tuple[int, bytes] | None
    """A position in the run, and the snapshot there."""


class Other(NamedTuple):
    """A difference found in the other process."""

    run: int
    position: int
    begun_at: int
    result: bytes | None
    """The result of the command at `position`, if that is what differs."""
    state: bytes


def compared_elsewhere(make: MachineFactory, runs: Sequence[Executed]) -> Other | None:
    """Execute runs in a new process, and return the first difference, None if there is none.

    Raises NotExecutedElsewhere.
    """
    try:
        name = references.name_of(make)
    except references.Unnamed as error:
        raise NotExecutedElsewhere(str(error)) from error
    environment = dict(os.environ)
    environment["PYTHONHASHSEED"] = "2" if environment.get("PYTHONHASHSEED") == "1" else "1"
    environment["TZ"] = _other_zone()
    path = json.dumps([entry or os.getcwd() for entry in sys.path])
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, path],
        input=msgpack.packb([name, runs]),
        capture_output=True,
        env=environment,
        timeout=SECONDS_MAX,
        check=False,
    )
    if done.returncode:
        last = done.stderr.decode(errors="replace").strip().splitlines()[-1:]
        raise NotExecutedElsewhere(f"its module could not be loaded: {' '.join(last)}")
    found = msgpack.unpackb(done.stdout)
    return None if found is None else Other(*found)


def _other_zone() -> str:
    now = dt.datetime.now(dt.UTC)
    today = dt.datetime.now().date()
    for zone, hours in ZONES.items():
        if (now + dt.timedelta(hours=hours)).date() != today:
            return zone
    return next(iter(ZONES))


# In the other process -----------------------------------------------------------------------------


def main() -> None:
    """Execute the commands from standard input, and print any difference."""
    output = os.dup(1)
    os.dup2(2, 1)  # keep the module's output out of the result
    references.is_elsewhere = True
    _set_clocks_ahead()
    name, runs = msgpack.unpackb(sys.stdin.buffer.read(), strict_map_key=False)
    make = references.named(name)
    found = answer(make, [Executed(*run) for run in runs])
    with os.fdopen(output, "wb") as file:
        file.write(msgpack.packb(found))


def _set_clocks_ahead() -> None:
    """Shift the clocks before the machine's module is imported, since it may bind them."""
    for name in ("time", "monotonic", "perf_counter"):
        function = getattr(time, name)
        setattr(time, name, lambda function=function: function() + CLOCK_AHEAD_SECONDS)
    time_ns = time.time_ns
    time.time_ns = lambda: time_ns() + int(CLOCK_AHEAD_SECONDS * 1e9)


def answer(make: MachineFactory, runs: Sequence[Executed]) -> Other | None:
    """Replay each run from the start, and again from its intermediate snapshot."""
    for number, run in enumerate(runs):
        steps = [Step(*step) for step in run.steps]
        with new_machine(make) as machine:
            found = _first_difference(number, machine, run, steps, 0)
        if found is None and run.snapshot is not None:
            begun_at, state = run.snapshot
            with new_machine(make) as machine:
                machine.restore(iter([state]))
                rest = [step for step in steps if step.position > begun_at]
                found = _first_difference(number, machine, run, rest, begun_at)
        if found is not None:
            return found
    return None


def _first_difference(
    number: int, machine: Any, run: Executed, steps: Sequence[Step], begun_at: int
) -> Other | None:
    for step in steps:
        results = execute(machine, step.entry, step.commands, step.log_time)
        begin = step.position - len(step.commands)
        expected = run.states.get(step.position)
        for position, result in enumerate(results, begin + 1):
            if result != run.results[position - 1]:
                return Other(number, position, begun_at, result, kept(state_of(machine)))
        if expected is not None and (state := kept(state_of(machine))) != expected:
            return Other(number, step.position, begun_at, None, state)
    return None
