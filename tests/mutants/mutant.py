"""A mutant: a patch that injects a known bug, and the check that must find it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tests.mutants.patching import Change
from tests.sim.plans import Plan


def has_followers(plan: Plan) -> bool:
    """Take plans whose groups have several replicas."""
    return plan.replication > 1


def as_drawn(plan: Plan) -> Plan:
    """Leave a plan as it is."""
    return plan


@dataclass(frozen=True)
class Sim:
    """A check by the simulator.

    Only seeds whose plan has exactly the fault `kinds` and `fits` are run, after `change` is
    applied to the plan.
    """

    kinds: tuple[str, ...]
    fits: Callable[[Plan], bool] = has_followers
    change: Callable[[Plan], Plan] = as_drawn


@dataclass(frozen=True)
class Script:
    """A check by pytest node IDs, one of which must fail."""

    tests: tuple[str, ...]


Judge = Sim | Script


@dataclass(frozen=True)
class Mutant:
    """One bug."""

    name: str
    wrong: str
    """What the changed product does wrong."""
    changes: tuple[Change, ...]
    judge: Judge
