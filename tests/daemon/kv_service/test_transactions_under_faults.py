"""Transactions over several groups through real routers and state machines, while all fails."""

from __future__ import annotations

from collections import Counter

import pytest

from rafter_kv.machine.steps import TOO_LATE
from rafter_kv.results import CHANGED
from rafterd.kv_service import locked_keys
from rafterd.library.routing.router import READ_LOST
from tests.daemon.transaction_simulation import STEP_WAITS_MILLISECONDS, run
from tests.scale import scaled

SEEDS = scaled(2, 8)


@pytest.fixture
def _short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let steps wait for half as long as routers do."""
    monkeypatch.setattr(locked_keys, "WAIT_MILLISECONDS_MAX", STEP_WAITS_MILLISECONDS)


@pytest.mark.parametrize("seed", range(3))
def test_without_faults_transactions_are_executed_unless_too_many_want_the_same_keys(
    seed: int,
) -> None:
    cluster = run(seed, has_faults=False)
    outcomes = Counter(
        str(transaction.outcome)
        for transaction in cluster.transactions
        if not (transaction.watches and transaction.outcome == CHANGED)
    )
    assert set(outcomes) <= {"+OK", TOO_LATE}
    assert outcomes["+OK"] > outcomes[TOO_LATE]
    errors = {each.result for each in cluster.operations if type(each.result) is str}
    assert errors <= {TOO_LATE, READ_LOST}  # even without faults, a request may reach a follower


@pytest.mark.usefixtures("_short_waits")
@pytest.mark.parametrize("seed", range(SEEDS))
def test_transactions_are_strictly_serializable_whatever_fails(seed: int) -> None:
    run(seed)
