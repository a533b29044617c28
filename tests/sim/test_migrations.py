"""Slot migrations in whole clusters, and the checks that judge them."""

from __future__ import annotations

import pytest

from rafter_kv.slot_table import SlotTable, initial_table
from rafterd.testing.world import Violation, World
from tests.sim.campaign import AIMED, Summary, run_seed
from tests.sim.migrator import COMMITTED, CREATED
from tests.sim.ownership import KEYS_MOVED, REROUTED, Ownership
from tests.sim.pipelines import ORDERED
from tests.sim.plans import small_with_migrations


def test_slots_move_under_faults() -> None:
    run = run_seed(4, small_with_migrations)
    assert not run.violation, f"{run.plan}\n{run.violation}"
    assert run.tally[COMMITTED]


@pytest.mark.long
def test_slots_move_under_faults_that_are_aimed_at_their_handover() -> None:
    summary = Summary()
    for seed in (4, 11, 16, 19, 250):
        summary.add(run_seed(seed, small_with_migrations))
    assert [(run.seed, run.violation) for run in summary.violated] == []
    assert all(summary.tally[name] for name in (COMMITTED, CREATED, KEYS_MOVED, REROUTED, ORDERED))
    assert AIMED & summary.tally.keys()


def test_without_faults_clients_get_no_error_and_the_seed_determines_the_run() -> None:
    first, again = (run_seed(2, small_with_migrations, kinds=()) for _ in range(2))
    assert not first.violation
    assert first.tally[REROUTED] > 0
    assert again.digest == first.digest


def test_routing_by_a_table_that_was_never_committed_is_a_violation() -> None:
    world = World(1)
    Ownership(world, 1).routes_by(1, SlotTable(1, initial_table(2).ranges))
    with pytest.raises(Violation, match="never committed"):
        world.raise_violation()
