"""Runs a mutant's check until it fails, and again without the mutant."""

from __future__ import annotations

import functools
import itertools
import os
import random
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.mutants.mutant import Judge, Mutant, Script, Sim
from tests.mutants.patching import changed
from tests.sim.campaign import headline, run_seed, run_seeds
from tests.sim.plans import make_plan

ROOT = Path(__file__).parents[2]
VARIABLE = "RAFTER_MUTANT"
"""Names the mutant that `tests.mutants.plugin` applies."""
SCRIPT_SECONDS_MAX = 300
_OVERLOAD = "failed with BUSY"
"""Proves no bug: on a slow network, any change of timing can make a contended command miss its
deadline."""
_FAILED = re.compile(r"^FAILED (.*)$", re.MULTILINE)


class Verdict(NamedTuple):
    """The result of a check."""

    seen: str
    """The first line of the failure; empty if the check passed."""
    found_by: str
    seeds: int = 0
    """How many were run."""
    seed: int = 0
    """The one that showed it."""

    @property
    def is_found(self) -> bool:
        """Whether it was found."""
        return bool(self.seen)


class JudgeFailed(Exception):
    """A check could not be run."""


def judge(mutant: Mutant, seeds: int, processes: int) -> Verdict:
    """Run a mutant's check with the bug injected."""
    if isinstance(mutant.judge, Script):
        return run_script(mutant.judge, mutant.name)
    with changed(mutant.changes):
        return run_simulations(mutant.judge, 1, seeds, processes)


def acquit(judge: Judge, verdict: Verdict) -> Verdict:
    """Run a check without the mutant, on the tests or the seed that found it."""
    if isinstance(judge, Script):
        return run_script(judge, "")
    return run_simulations(judge, verdict.seed, 1, 1)


def run_simulations(judge: Sim, first: int, count: int, processes: int) -> Verdict:
    """Run up to `count` seeds of those that fit, from `first` on, to the first violation."""
    seeds = itertools.islice(fitting_seeds(judge, first), count)
    run = functools.partial(run_seed, change=judge.change, kinds=judge.kinds)
    runs = run_seeds(seeds, processes, run)
    for number, done in enumerate(runs, 1):
        if done.violation and _OVERLOAD not in done.violation:
            return Verdict(headline(done.violation), "simulation", number, done.seed)
    return Verdict("", "simulation", count)


def fitting_seeds(judge: Sim, first: int) -> Iterator[int]:
    """Yield the seeds whose plans suit a check, indefinitely."""
    for seed in itertools.count(first):
        plan = make_plan(random.Random(seed), judge.kinds)
        if set(plan.fault_kinds) == set(judge.kinds) and judge.fits(plan):
            yield seed


def run_script(script: Script, name: str) -> Verdict:
    """Run tests in a process of their own, with the bug called `name`, or none, in the product."""
    command = [sys.executable, "-m", "pytest", "-p", "tests.mutants.plugin", "-n0", "-x"]
    options = ["-p", "no:cacheprovider", "--tb=no", "-rf"]
    done = subprocess.run(
        [*command, *options, *script.tests],
        cwd=ROOT,
        env=os.environ | {VARIABLE: name, "COLUMNS": "300"},
        capture_output=True,
        text=True,
        timeout=SCRIPT_SECONDS_MAX,
        check=False,
    )
    found_by = ", ".join(test.partition("::")[2] for test in script.tests)
    if done.returncode == 0:
        return Verdict("", found_by)
    failure = _FAILED.search(done.stdout)
    if done.returncode != 1 or failure is None:
        raise JudgeFailed(f"{' '.join(script.tests)}:\n{done.stdout}{done.stderr}")
    return Verdict(failure[1].partition(" - ")[2] or "the test failed", found_by)
