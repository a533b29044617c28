"""Simulated clusters of random shapes, under random faults."""

import pytest

from tests.sim.campaign import run_seed
from tests.sim.mailboxes import PASSED
from tests.sim.plans import quick, small, with_gateways, with_moving_connections, with_senders
from tests.support.scale import first_in_ci, scaled


@pytest.mark.parametrize("seed", first_in_ci(range(1, 1 + scaled(12, 100))))
def test_no_simulated_cluster_breaks_a_promise(seed: int) -> None:
    run = run_seed(seed, quick)
    assert not run.violation, (
        f"{run.plan}\n{run.violation}\npython -m tests.sim --quick --seed {seed}"
    )


@pytest.mark.parametrize("seed", first_in_ci(range(1, 1 + scaled(2, 30))))
def test_nor_does_one_whose_connections_keep_moving(seed: int) -> None:
    run = run_seed(seed, lambda plan: quick(with_moving_connections(small(plan))))
    assert not run.violation, f"{run.plan}\n{run.violation}"
    assert run.tally[PASSED] > 10


@pytest.mark.long
def test_values_that_waiting_clients_took_count_although_the_level_never_rose() -> None:
    run = run_seed(530247656149)  # a node is damaged during the upgrade
    assert not run.violation, f"{run.plan}\n{run.violation}"


@pytest.mark.long
def test_a_backup_succeeds_in_a_pause_of_transactions_that_outlast_the_request_timeout() -> None:
    run = run_seed(743293773163)  # the slowest network and disks
    assert not run.violation, f"{run.plan}\n{run.violation}"


@pytest.mark.long
def test_no_transaction_remains_after_the_pipelines_of_clients_that_gave_up() -> None:
    run = run_seed(140987450718)  # they take a minute
    assert not run.violation, f"{run.plan}\n{run.violation}"


def test_a_leader_that_steps_down_with_called_waiters_leaves_no_reference_cycle() -> None:
    run = run_seed(1900017, lambda plan: quick(with_senders(small(with_gateways(plan)))))
    assert not run.violation
