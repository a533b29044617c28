"""Runs many seeds in parallel, and summarizes them."""

from __future__ import annotations

import faulthandler
import itertools
import multiprocessing
import signal
import time
import traceback
from collections import Counter as Tally
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from typing import NamedTuple

from tests.sim.backups import RESTORED
from tests.sim.census import COUNTED
from tests.sim.checks import ASLEEP, FOLLOWER_READS
from tests.sim.faults import KINDS
from tests.sim.gateways import INVITED_AGAIN, SERVED
from tests.sim.growth import JOINED, REMOVED
from tests.sim.mailboxes import PASSED
from tests.sim.message_faults import REPLIES_LOST
from tests.sim.migrator import ABORTED, COMMITTED, CREATED
from tests.sim.mover import MOVED
from tests.sim.ownership import KEYS_MOVED, MIGRATION_STEPS, REROUTED
from tests.sim.pipelines import ORDERED
from tests.sim.plans import GATEWAY_FAULTS, Plan
from tests.sim.simulation import ALONE, Simulation
from tests.sim.steps import STEPS
from tests.sim.transactors import EXECUTED

RAREST_SHOWN = 5
CPU_SECONDS_MAX: float = 1800
"""A run that takes longer is in an endless loop."""
_STDERR = 2
PAIRS = frozenset(" + ".join(pair) for pair in itertools.combinations(sorted(KINDS), 2))
STRUCK = frozenset(f"{kind} while {step}" for kind in KINDS for step in STEPS)
"""Each kind of fault during each step of a cluster that changes."""
AIMED = frozenset(f"{kind} while {step}" for kind in KINDS for step in MIGRATION_STEPS)


class Run(NamedTuple):
    """What a campaign keeps of one run."""

    seed: int
    plan: str
    violation: str
    digest: str
    operations: int
    tally: Tally[str]
    cpu_seconds: float


def run_seed(
    seed: int,
    change: Callable[[Plan], Plan] = lambda plan: plan,
    kinds: tuple[str, ...] = tuple(KINDS),
) -> Run:
    """Run one seed, with faults of `kinds`, and its plan as it is drawn or as `change` makes it."""
    began = time.process_time()
    result = Simulation(seed, kinds=kinds, change=change).run()
    return Run(
        seed,
        str(result.plan),
        result.violation,
        result.digest,
        result.operations,
        result.tally,
        time.process_time() - began,
    )


def run_seeds(
    seeds: Iterable[int], processes: int, run: Callable[[int], Run] = run_seed
) -> Iterator[Run]:
    """Run seeds, so many at a time; yields in their order.

    Each has its own process, so that it runs as it does when replayed, and frees its memory. The
    death of that process is a violation.
    """
    # Forked: what was patched for a mutant is patched there too.
    context, left = multiprocessing.get_context("fork"), iter(seeds)
    running: dict[Connection, tuple[int, BaseProcess]] = {}
    order: deque[Connection] = deque()
    ended: dict[Connection, Run] = {}
    try:
        while True:
            for seed in itertools.islice(left, processes - len(running)):
                reader, writer = context.Pipe(duplex=False)
                with writer:
                    process = context.Process(target=_run_alone, args=(run, seed, writer))
                    process.start()
                running[reader] = seed, process
                order.append(reader)
            if not running:
                return
            ready = wait([*running])
            for reader in [each for each in running if each in ready]:
                ended[reader] = _take_run(reader, *running[reader])
                del running[reader]
            while order and order[0] in ended:
                yield ended.pop(order.popleft())
    finally:
        for reader, (_, child) in running.items():
            child.kill()
            child.join()
            reader.close()


def _run_alone(run: Callable[[int], Run], seed: int, writer: Connection) -> None:
    faulthandler.enable(_STDERR)
    faulthandler.register(signal.SIGPROF, _STDERR, chain=True)
    signal.setitimer(signal.ITIMER_PROF, CPU_SECONDS_MAX)
    try:
        writer.send(run(seed))
    except Exception:  # noqa: BLE001 - of the simulator itself
        writer.send(_unfinished(seed, traceback.format_exc()))


def _take_run(reader: Connection, seed: int, process: BaseProcess) -> Run:
    try:
        with reader:
            run: Run = reader.recv()
    except (EOFError, OSError):
        process.join()
        if process.exitcode == -signal.SIGPROF:
            return _unfinished(seed, f"it does not end within {CPU_SECONDS_MAX} s of CPU")
        return _unfinished(seed, f"its process has died with status {process.exitcode}")
    process.join()
    return run


def _unfinished(seed: int, violation: str) -> Run:
    return Run(seed, "unfinished", violation, "", 0, Tally(), 0.0)


@dataclass
class Summary:
    """The sum of many runs."""

    runs: int = 0
    operations: int = 0
    cpu_seconds: float = 0.0
    tally: Tally[str] = field(default_factory=Tally)
    violated: list[Run] = field(default_factory=list)

    def add(self, run: Run) -> None:
        self.runs += 1
        self.operations += run.operations
        self.cpu_seconds += run.cpu_seconds
        self.tally += run.tally
        if run.violation:
            self.violated.append(run)

    @property
    def faults(self) -> int:
        """How many faults there were, of all kinds."""
        return sum(self.tally[kind] for kind in KINDS)

    @property
    def missing_pairs(self) -> list[str]:
        """The pairs of kinds of faults that never overlapped."""
        return sorted(pair for pair in PAIRS if not self.tally[pair])

    def _rarest(self, names: Collection[str]) -> str:
        """Say how many of these there were, and which were the rarest."""
        seen = sum(1 for name in names if self.tally[name])
        rarest = sorted(names, key=lambda name: (self.tally[name], name))[:RAREST_SHOWN]
        shown = ", ".join(f"{name} {self.tally[name]}" for name in rarest)
        return f"{seen} of {len(names)}, the rarest: {shown}"

    def lines(self) -> Iterator[str]:
        """Yield what to print at the end."""
        yield "faults: " + ", ".join(f"{kind} {self.tally[kind]}" for kind in sorted(KINDS))
        yield f"replicas fell asleep {self.tally[ASLEEP]} times"
        yield (
            f"nodes joined {self.tally[JOINED]}, left {self.tally[REMOVED]}; "
            f"groups came to another place {self.tally[MOVED]} times; "
            f"nodes went on alone {self.tally[ALONE]}"
        )
        if self.tally["check ok"]:
            yield f"integrity checks passed {self.tally['check ok']} times"
        if self.tally[PASSED]:
            yield f"connections went to another shard {self.tally[PASSED]} times"
        if self.tally[SERVED]:
            names = (SERVED, *GATEWAY_FAULTS, INVITED_AGAIN)
            yield ", ".join(f"{name} {self.tally[name]}" for name in names)
        yield f"backups were restored {self.tally[RESTORED]} times"
        yield f"replicas or logs were damaged for a repair {self.tally['damage']} times"
        yield f"transactions wrote to several groups {self.tally[EXECUTED]} times"
        yield f"followers answered {self.tally[FOLLOWER_READS]} reads"
        rare = sorted(name for name in self.tally if name.startswith("buggify"))
        if rare:
            yield "rare ways: " + ", ".join(f"{name[8:]} {self.tally[name]}" for name in rare)
        yield f"pairs of faults: {self._rarest(PAIRS)}"
        yield f"faults while nodes and replicas move: {self._rarest(STRUCK)}"
        if self.tally[COMMITTED] or self.tally[ABORTED]:
            counted = (COMMITTED, ABORTED, CREATED, KEYS_MOVED, REROUTED, REPLIES_LOST, COUNTED)
            yield ", ".join(f"{name} {self.tally[name]}" for name in (*counted, ORDERED))
            strikes = sum(self.tally[name] for name in AIMED)
            yield f"{strikes} faults aimed at steps of migrations: {self._rarest(AIMED)}"
        speed = self.operations / self.cpu_seconds if self.cpu_seconds else 0.0
        yield (
            f"{self.operations} operations in {self.cpu_seconds:.0f} s of CPU, {speed:.0f} a second"
        )
        for run in self.violated:
            yield f"seed {run.seed} failed: {headline(run.violation)}"
        yield f"{self.runs} seeds, {len(self.violated)} violations"


def headline(violation: str) -> str:
    """Return the line of a violation that says most."""
    first, *rest = violation.strip().splitlines()
    return rest[-1] if first.startswith("Traceback") and rest else first
