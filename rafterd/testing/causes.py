"""The likely cause of a difference between two machines that executed the same commands.

It is found by experiments: the commands are executed again under one condition at a time.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import random
import sys
import sysconfig
import time
import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain
from types import FrameType
from typing import TYPE_CHECKING, Any, Final

from rafterd.library.api.values import unpack_value
from rafterd.testing.replaying import (
    MachineFactory,
    Step,
    execute,
    kept,
    new_machine,
    snapshot_of,
    state_of,
)
from rafterd.testing.report import Finding, shown

if TYPE_CHECKING:
    from rafterd.testing.ledger import Difference

EQUAL_BYTES_SHOWN: Final = 40
"""The context shown before the first differing byte of two long states."""
ORDER_ADVICE: Final = (
    "the order of a set, or of something else that depends on hashes, differs between processes: "
    "sort it before using it in `apply` or `snapshot`"
)
_CLOCK_NAMES: Final = {
    "time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns", "localtime",
    "gmtime", "ctime", "strftime", "clock_gettime", "process_time",
}  # fmt: skip
_STANDARD: Final = sysconfig.get_paths()["stdlib"]


def explained(difference: Difference, make: MachineFactory, steps: Sequence[Step]) -> Finding:
    """Describe a difference, and its cause as far as replaying reveals it."""
    position = difference.position
    command = next(
        step.commands[position - 1 - (step.position - len(step.commands))]
        for step in steps
        if position <= step.position
    )
    steps = [step for step in steps if step.position - len(step.commands) < position]
    cause, more = _cause(difference, make, steps)
    first, second = difference.names
    return Finding(
        f"{first} and {second} differ after command {position}, {shown(command)}",
        [*described(difference), *more],
        cause,
    )


def described(difference: Difference) -> list[str]:
    """Describe the difference, with one line per machine."""
    if difference.results is not None:
        what = "result"
        values = [shown(unpack_value(result)) for result in difference.results]
    else:
        what = "state"
        one, other = difference.states
        pairs = enumerate(zip(one, other, strict=False))
        equal = next((at for at, pair in pairs if pair[0] != pair[1]), min(len(one), len(other)))
        left_out = equal - EQUAL_BYTES_SHOWN if equal > 2 * EQUAL_BYTES_SHOWN else 0
        start = f"after {left_out} equal bytes " if left_out else ""
        values = [start + shown(state[left_out:]) for state in difference.states]
    return [
        f"{what} of {name}: {value}" for name, value in zip(difference.names, values, strict=True)
    ]


def _cause(
    difference: Difference, make: MachineFactory, steps: Sequence[Step]
) -> tuple[str, list[str]]:
    """Return the cause, and further details."""
    usual = _outcome(make, steps)
    calls = calls_in_apply(make, steps)
    if _outcome(make, steps) != usual:
        if where := _where(calls, "clock"):
            return f"a clock is read{where}: put the time into the command", []
        return (
            "machines share something that `apply` changes, such as a class attribute or a "
            "module variable: create it in `__init__`"
        ), []
    if _outcome(make, steps, seconds=1e7) != usual:
        where = _where(calls, "clock")
        return f"a clock is read{where}: put the time into the command", []
    if _outcome(make, steps, seed=1) != usual:
        where = _where(calls, "random")
        return f"a random number is drawn{where}: draw it first and put it into the command", []
    if difference.begun_at:
        begun_at = difference.begun_at
        lost, details = lost_in_snapshot(
            make, [step for step in steps if step.position <= begun_at]
        )
        if lost:
            return (
                f"{difference.names[0]} began with the snapshot after command {begun_at}, and "
                f"{lost} is missing there, or `restore` does not load it"
            ), details
        return ORDER_ADVICE, []
    if difference.is_elsewhere or _has_same_parts(*difference.states):
        return ORDER_ADVICE, []
    return "`apply` depends on more than the state and the commands", []


def lost_in_snapshot(make: MachineFactory, steps: Sequence[Step]) -> tuple[str, list[str]]:
    """Return what a machine loses when restored from a snapshot at this position, or ""."""
    with new_machine(make) as original, new_machine(make) as restored:
        for step in steps:
            execute(original, step.entry, step.commands, step.log_time)
        restored.restore(iter([snapshot_of(original)]))
        names, is_certain = _differing_attributes(original, restored)
        if not names:
            return "" if is_certain else "something", []
        position = steps[-1].position if steps else 0
        details = [
            f"`{name}` after command {position}: {shown(getattr(original, name, None))}; in a "
            f"machine with its snapshot: {shown(getattr(restored, name, None))}"
            for name in names
        ]
    return " and ".join(f"`{name}`" for name in names), details


def _differing_attributes(first: Any, second: Any) -> tuple[list[str], bool]:
    """Return the names of those that differ, and whether all could be compared."""
    slots = [getattr(kind, "__slots__", ()) for kind in type(first).__mro__]
    names = sorted({*getattr(first, "__dict__", ()), *chain.from_iterable(slots)})
    found, is_certain = [], bool(names)
    for name in names:
        one, other = getattr(first, name, None), getattr(second, name, None)
        if one == other or repr(one) == repr(other):
            continue
        if " at 0x" in repr(one):  # two of a kind that only their addresses tell apart
            is_certain = False
        else:
            found.append(name)
    return found, is_certain


def _has_same_parts(one: bytes, other: bytes) -> bool:
    return one != other and Counter(one) == Counter(other)


# Experiments --------------------------------------------------------------------------------------


def _outcome(
    make: MachineFactory, steps: Sequence[Step], *, seconds: float = 0.0, seed: int = 0
) -> object:
    """Execute all steps on a new machine, with a frozen clock and a fixed random seed."""
    with _conditions(1.8e9 + seconds, seed):
        try:
            with new_machine(make) as machine:
                results = [
                    execute(machine, step.entry, step.commands, step.log_time) for step in steps
                ]
                return results, kept(state_of(machine))
        except Exception as error:  # noqa: BLE001 - that is an outcome too
            return "".join(traceback.format_exception_only(error))


@contextlib.contextmanager
def _conditions(seconds: float, seed: int) -> Iterator[None]:
    names = ("time", "monotonic", "perf_counter")
    before = [getattr(time, name) for name in names], time.time_ns, os.urandom, random.getstate()
    for name in names:
        setattr(time, name, lambda: seconds)
    time.time_ns = lambda: int(seconds * 1e9)
    os.urandom = random.Random(seed).randbytes
    random.seed(seed)
    try:
        yield
    finally:
        for name, function in zip(names, before[0], strict=True):
            setattr(time, name, function)
        _, time.time_ns, os.urandom, state = before
        random.setstate(state)


# Where it happens ---------------------------------------------------------------------------------


def calls_in_apply(make: MachineFactory, steps: Sequence[Step]) -> list[tuple[str, str]]:
    """Return the clock and random calls in `apply`: their kind, and name and location."""
    found: dict[tuple[str, str], None] = {}

    def look(frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call" and (kind := _kind(function)):
            caller: FrameType | None = frame
            while caller is not None and caller.f_code.co_filename.startswith(_STANDARD):
                caller = caller.f_back
            if caller is not None:
                name = f"{getattr(function, '__module__', None) or ''}.{function.__qualname__}"
                place = f"{caller.f_code.co_filename}:{caller.f_lineno}"
                found[kind, f"{name.lstrip('.')} in {place}"] = None

    with new_machine(make) as machine, _real_functions(), contextlib.suppress(Exception):
        before = sys.getprofile()
        sys.setprofile(look)
        try:
            for step in steps:
                execute(machine, step.entry, step.commands, step.log_time)
        finally:
            sys.setprofile(before)
    return list(found)


@contextlib.contextmanager
def _real_functions() -> Iterator[None]:
    """Temporarily restore the real clock and random functions, which have recognizable names."""
    before = time.time, time.time_ns, time.monotonic, time.perf_counter, os.urandom
    (time.time, time.time_ns, time.monotonic, time.perf_counter, os.urandom) = _REAL
    try:
        yield
    finally:
        (time.time, time.time_ns, time.monotonic, time.perf_counter, os.urandom) = before


_REAL: Final = (time.time, time.time_ns, time.monotonic, time.perf_counter, os.urandom)


def _kind(function: Any) -> str:
    """Classify a function as a clock or a random source; otherwise return ""."""
    owner, name = getattr(function, "__self__", None), function.__name__
    is_date = isinstance(owner, type) and issubclass(owner, dt.date)
    if (owner is time and name in _CLOCK_NAMES) or (is_date and name in ("now", "utcnow", "today")):
        return "clock"
    if owner is random.random.__self__ or name == "urandom":  # type: ignore[attr-defined]
        return "random"
    return ""


def _where(calls: Sequence[tuple[str, str]], kind: str) -> str:
    places = [place for found, place in calls if found == kind]
    return f", by {' and '.join(places[:3])}" if places else ""
