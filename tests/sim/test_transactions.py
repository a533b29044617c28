"""Transactions over several groups in whole clusters, and the judge of what their clients see."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.nemesis import replies
from tests.sim.plans import quick_with_transactions
from tests.sim.scripts import SCRIPTS_EXECUTED
from tests.sim.simulation import Simulation
from tests.sim.transactors import AUDITED, EXECUTED, LEASES_ACQUIRED
from tests.support.scale import scaled

SEED = 3


def test_transactions_are_executed_under_faults_and_the_seed_determines_them() -> None:
    first, again = (Simulation(SEED, change=quick_with_transactions).run() for _ in range(2))
    assert not first.violation
    assert first.tally[EXECUTED] > 0
    assert first.tally[SCRIPTS_EXECUTED] > 0
    assert first.tally[LEASES_ACQUIRED] > 1
    assert first.tally[AUDITED] > 0
    assert again.digest == first.digest


@pytest.mark.parametrize("seed", range(scaled(2, 8)))
def test_without_faults_no_command_or_transaction_gets_an_error(seed):
    def change(plan):
        settings = {**plan.settings, "client.request_timeout_seconds": 5.0}
        plan = replace(plan, settings=settings, has_moves=False, starts_old=False, is_calm=True)
        return quick_with_transactions(plan)

    result = Simulation(seed, kinds=(), change=change).run()
    assert not result.violation
    assert result.tally[EXECUTED] > 0


def test_accounts_whose_sum_is_wrong_are_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    balanced = replies.balanced
    monkeypatch.setattr(replies, "balanced", lambda reply: balanced([b"1", *reply]))
    result = Simulation(SEED, change=quick_with_transactions).run()
    assert "the sum is not 0" in result.violation
