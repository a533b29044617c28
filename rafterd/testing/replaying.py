"""Replays a run's commands on a fresh machine, which must produce the same results."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from xxhash import xxh3_128_digest

from rafterd.library.api.machine import is_capture
from rafterd.library.api.values import pack_value

KEPT_BYTES_MAX: Final = 64 << 10
MachineFactory = Callable[[], Any]
"""Returns a new machine of the user."""


class Step(NamedTuple):
    """One call of `apply`."""

    position: int
    """How many commands have been executed after it."""
    entry: int
    """Its index in the log."""
    commands: list[bytes]
    log_time: float = 0.0


@contextlib.contextmanager
def new_machine(make: MachineFactory) -> Iterator[Any]:
    """Create a machine, and close it afterwards."""
    machine = make()
    try:
        yield machine
    finally:
        close(machine)


def close(machine: Any) -> None:
    """Let a machine close its files, if it has a method for that."""
    method = getattr(machine, "close", None)
    if method is not None:
        method()


def state_of(machine: Any) -> bytes:
    """Return a value that is equal for machines in the same state.

    That is the snapshot, or what a method `comparable` of the machine returns.
    """
    if has_own_comparison(machine):
        return repr(machine.comparable()).encode()
    return snapshot_of(machine)


def has_own_comparison(machine: Any) -> bool:
    """Return whether equal states may have different snapshots, as with a database."""
    return hasattr(machine, "comparable")


def snapshot_of(machine: Any) -> bytes:
    """Return the snapshot of a machine."""
    state = machine.snapshot()
    if not is_capture(state):
        return b"".join(state)
    try:
        return b"".join(state.chunks())
    finally:
        state.close()


def kept(state: bytes) -> bytes:
    """Return a compact form of a state for comparison. A small state is kept whole."""
    return state if len(state) <= KEPT_BYTES_MAX else xxh3_128_digest(state)


def is_on_disk(machine: Any) -> bool:
    """Return whether this is a `DurableMachine`: quicker than `isinstance`."""
    return hasattr(machine, "apply_at")


def execute(
    machine: Any, entry: int, commands: Sequence[bytes], log_time: float = 0.0
) -> list[bytes]:
    """Have a machine execute commands in one call, and return the results as they travel."""
    if hasattr(machine, "set_log_time"):
        machine.set_log_time(log_time)
    if is_on_disk(machine):
        results = machine.apply_at(entry, commands)
    else:
        results = machine.apply(commands)
    return [pack_value(result) for result in results]
