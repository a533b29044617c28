"""Each mutant applies, can be undone, and has a check."""

from __future__ import annotations

import ast
import itertools
from pathlib import Path
from types import CodeType

import pytest

from tests.mutants.judging import fitting_seeds
from tests.mutants.mutant import Mutant, Sim
from tests.mutants.patching import changed, changed_code
from tests.mutants.registry import MUTANTS
from tests.sim.faults import KINDS, SPECIAL_KINDS

ROOT = Path(__file__).parents[2]
each_mutant = pytest.mark.parametrize("mutant", MUTANTS.values(), ids=MUTANTS)


def codes_of(mutant: Mutant) -> list[CodeType]:
    return [changed_code(change)[0].__code__ for change in mutant.changes]


@pytest.mark.slow
@pytest.mark.interpreted
@each_mutant
def test_a_mutant_changes_the_product_and_leaves_it_as_it_was(mutant: Mutant) -> None:
    before = codes_of(mutant)
    functions = [changed_code(change)[0] for change in mutant.changes]
    with changed(mutant.changes):
        for function, code in zip(functions, before, strict=True):
            assert function.__code__ != code
    assert [function.__code__ for function in functions] == before


@pytest.mark.slow
@each_mutant
def test_only_what_is_shipped_is_changed(mutant: Mutant) -> None:
    rooms = ("rafter_core", "rafter_storage", "rafter_transport", "rafter_kv", "rafterd")
    for change in mutant.changes:
        assert change.target.partition(".")[0] in rooms


def test_there_are_enough_mutants() -> None:
    assert len(MUTANTS) >= 20


def test_the_simulator_finds_most_mutants() -> None:
    assert sum(map(is_for_the_simulator, MUTANTS.values())) > len(MUTANTS) / 2


def is_for_the_simulator(mutant: Mutant) -> bool:
    """Whether simulated clusters find it: any, or those of a test."""
    judge = mutant.judge
    return isinstance(judge, Sim) or all(test.startswith("tests/sim/") for test in judge.tests)


@pytest.mark.slow
@each_mutant
def test_the_check_of_each_mutant_exists(mutant: Mutant) -> None:
    judge = mutant.judge
    if isinstance(judge, Sim):
        assert set(judge.kinds) <= set(KINDS | SPECIAL_KINDS)
        # Not one seed of many only.
        assert list(itertools.islice(fitting_seeds(judge, 1), 3))[-1] < 60
    else:
        assert all(is_test(test) for test in judge.tests)


def is_test(name: str) -> bool:
    path, _, function = name.partition("[")[0].partition("::")
    tree = ast.parse((ROOT / path).read_text("utf-8"))
    return any(isinstance(node, ast.FunctionDef) and node.name == function for node in tree.body)
