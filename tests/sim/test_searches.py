"""Searches among transactions, migrations and faults, and whether their check finds bugs."""

from __future__ import annotations

import pytest

from rafter_kv.data.search import index_set, portions
from rafter_kv.data.search.libraries import LIBRARIES
from tests.sim.campaign import Summary, run_seed
from tests.sim.migrator import COMMITTED
from tests.sim.plans import Plan, small_with_migrations, with_searches
from tests.sim.searchers import CHANGED, SEARCHED
from tests.support.scale import scaled


def plan_of(plan: Plan) -> Plan:
    return with_searches(small_with_migrations(plan))


def test_every_search_sees_one_state_while_slots_move_under_faults() -> None:
    summary = Summary()
    for seed in range(1, 1 + scaled(2, 40)):
        summary.add(run_seed(seed, plan_of))
    assert [(run.seed, run.violation) for run in summary.violated] == []
    assert all(summary.tally[name] for name in (COMMITTED, CHANGED, SEARCHED))


def test_a_search_in_portions_sees_one_state_too(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"PORTION_COST_MIN": 24, "PORTION_SECONDS": -1, "HOLD_SECONDS": 0}.items():
        monkeypatch.setattr(portions, name, value)
    runs = [run_seed(seed, plan_of) for seed in range(1, 1 + scaled(1, 20))]
    assert [run.violation for run in runs if run.violation] == []
    assert any(run.tally[SEARCHED] for run in runs)


def test_without_faults_no_search_fails_and_the_seed_determines_the_run() -> None:
    first, again = (run_seed(2, plan_of, kinds=()) for _ in range(2))
    assert not first.violation
    assert first.tally[SEARCHED] > 0
    assert again.digest == first.digest


def is_noticed() -> bool:
    runs = (run_seed(seed, plan_of, kinds=()) for seed in range(1, 13))
    return any("has seen no state" in run.violation for run in runs)


def test_a_plain_fan_out_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    LIBRARIES.load()
    monkeypatch.setattr("rafter_kv.data.search.indexing.follower.Follower.redeem", lambda *_: [])
    assert is_noticed()


def test_an_index_that_misses_removed_and_imported_keys_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(index_set, "REPLACED", 0)
    assert is_noticed()
