"""Simulated clusters of random shapes, under random faults."""

import pytest

from tests.sim.campaign import run_seed
from tests.sim.plans import quick
from tests.support.scale import scaled


@pytest.mark.parametrize("seed", range(1, 1 + scaled(12, 100)))
def test_no_simulated_cluster_breaks_a_promise(seed: int) -> None:
    run = run_seed(seed, quick)
    assert not run.violation, (
        f"{run.plan}\n{run.violation}\npython -m tests.sim --quick --seed {seed}"
    )
