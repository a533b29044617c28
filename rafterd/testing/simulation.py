"""`simulate`: a state machine of a user's own, on simulated nodes with simulated faults."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from random import Random

import rafterd.testing.references as references
from rafterd.library.api.machine import DurableMachine, Machine
from rafterd.testing.report import ALL, Fault, History, Report


def simulate(
    make: Callable[[], Machine | DurableMachine],
    commands: Callable[[Random], bytes],
    *,
    seeds: Iterable[int],
    nodes: int = 3,
    faults: Collection[Fault] = ALL,
    questions: Callable[[Random], object] | None = None,
    check: Callable[[History], None] | None = None,
) -> Report:
    """Run a machine on real nodes, in virtual time and with faults, once for each seed.

    `make` returns a new machine without any state, a `Machine` or a `DurableMachine`. Clients on
    all nodes propose what `commands` returns, and ask what `questions` returns.

    All replicas must have equal results and equal snapshots after equal commands, also when they
    began with a snapshot or are in another process; each command is executed once, and none is
    missing that was acknowledged. `check` gets the history of each run, and raises if something is
    wrong with it.

    Raises SimulationFailed, with a trace of the run, which the same seed reproduces. No real disk
    or network is used. A seed takes about 0.2 s.
    """
    if references.is_elsewhere:
        raise references.NotHere
    chosen = list(seeds)
    if not chosen or nodes < 1:
        raise ValueError(f"{len(chosen)} seeds and {nodes} nodes simulate nothing")
    # Imported here, so that importing a machine's module does not load the node.
    from rafterd.testing.judging import judged

    # In a fixed order, so that a seed always draws the same ones.
    kinds = [fault for fault in ALL if fault in faults]
    return judged(make, commands, chosen, nodes, kinds, questions, check)
