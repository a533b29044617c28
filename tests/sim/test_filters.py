"""Bloom filters in simulated clusters, under random faults."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from tests.sim.plans import Plan, quick, small, with_filters, with_migrations, with_transactions
from tests.sim.simulation import Simulation
from tests.support.scale import scaled


def with_scripts(plan: Plan) -> Plan:
    return quick(with_transactions(plan))


def with_enough_filters(plan: Plan) -> Plan:
    """In a shorter run, faults can keep all clients disconnected throughout."""
    return replace(with_filters(plan), fault_seconds=3 * plan.fault_seconds)


@pytest.mark.parametrize("seed", range(1, 1 + scaled(1, 20)))
@pytest.mark.parametrize(
    "change", [pytest.param(with_scripts, marks=pytest.mark.long), with_migrations]
)
def test_a_filter_has_exactly_the_added_items(seed: int, change: Callable[[Plan], Plan]) -> None:
    result = Simulation(seed, change=lambda plan: with_enough_filters(change(small(plan)))).run()
    assert not result.violation
    assert any(key.startswith("filter") for key in result.history.by_key())
