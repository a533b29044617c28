"""Simulated clusters repair their damaged replicas among other faults."""

from tests.sim.campaign import run_seed
from tests.sim.plans import quick, with_repairs, with_shape


def test_five_nodes_repair_themselves_and_move_no_other_replica() -> None:
    run = run_seed(86, lambda plan: quick(with_repairs(with_shape(plan, 5, 3))))
    assert not run.violation
    assert run.tally["damage"]
