"""However the replicas of a node lag, each slot gets one owner, with the newest data there is."""

from __future__ import annotations

import random

import pytest

from rafter_core.sessions.batch import pack_commands
from rafter_kv.data.machine.effects import SET_LIBRARY, pack_effects
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import DECIDE, HOLD
from rafterd.recovery.slot_plan import SlotPlan
from tests.daemon.recovery.migrated_logs import (
    FOUNDING,
    KEYS,
    Logs,
    applied,
    history,
    holding,
    logs_of,
    stored,
)
from tests.kv.tools.cli.logged_cluster import LoggedCluster


def recovered(logs: Logs) -> tuple[SlotPlan, dict[int, KeyValueMachine]]:
    """Recover with a group 0 that knows of no migration, and check the ownership."""
    holdings = {group: holding(group, log) for group, log in logs.items() if log}
    plan = SlotPlan(holdings, FOUNDING, 1)
    assert all(plan.table.epoch > each.number for each in holdings.values())
    machines = {}
    for group in range(1, plan.groups + 1):
        added = [payload for _, payload in plan.proposals(group)]
        machine = machines[group] = applied([*logs.get(group, ()), *added])
        state = machine.migration
        assert (state.table, state.moving, machine.holds) == (plan.table, None, {})
        assert all(map(machine.owns, stored(machine)))
    return plan, machines


def check_lags(logs: Logs) -> None:
    plan, machines = recovered(logs)
    before = [stored(applied(log)) for log in logs.values()]
    after = {key: value for each in machines.values() for key, value in stored(each).items()}
    assert after.keys() == {key for each in before for key in each}
    if any(after[key] < value for each in before for key, value in each.items()):
        assert plan.losses or plan.notices, "newer keys of a partial copy are dropped silently"
    owners = [
        applied(log) for group, log in logs.items() if group == 1 or holding(group, log).table.epoch
    ]
    for owner in owners:
        assert all(after[key] >= value for key, value in stored(owner).items() if owner.owns(key))


@pytest.mark.slow
def test_logs_that_end_anywhere_keep_every_key_that_one_of_them_has() -> None:
    generator, whole = random.Random(1), history()["3 swept"]
    for _ in range(12):
        check_lags({at: log[: generator.randrange(len(log) + 1)] for at, log in whole.items()})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("phases", "owner", "loss"),
    [
        (("1 copying", "1 copying"), 1, ""),
        (("1 copying", "0"), 1, ""),
        (("0", "1 handed over"), 2, ""),
        (("1 handed over", "1 handed over"), 2, ""),
        (("1 handed over", "1 copying"), 1, "8192 to 16383 return to group 1, as they were"),
        (("1 swept", "1 copying"), 2, "8192 to 16383 have only a partial copy"),
        (("1 swept", "0"), 2, "8192 to 16383 have no data here, and begin empty in group 2"),
        (("0", "0", "3 swept"), 1, "8192 to 12287 return to group 1"),
        (("2 swept", "3 handed over", "3 swept"), 1, "8192 to 12287 have no data here"),
        (("3 swept", "0", "3 swept"), 1, ""),
    ],
)
def test_losses_are_named_by_their_slots(phases: tuple[str, ...], owner: int, loss: str) -> None:
    plan, _ = recovered({at: history()[each].get(at, ()) for at, each in enumerate(phases, 1)})
    assert plan.table.group_by_slot[9000] == owner
    assert [loss in each for each in plan.losses] == ([True] if loss else [])


def test_an_import_that_is_ahead_of_its_source_is_not_dropped_silently() -> None:
    whole = history()["1 swept"]
    plan, _ = recovered({1: whole[1][:3], 2: whole[2][:5]})
    (notice,) = plan.notices
    assert "copy of slots 8192 to 16383 in group 2 is dropped" in notice
    assert recovered(history()["3 handed over"])[0].notices == []


def test_a_transaction_in_doubt_commits_before_its_group_loses_slots() -> None:
    with LoggedCluster(groups=1) as cluster:
        cluster.step(1, (HOLD, 77, 2, 0, 0), *[(b"SET", key, 5) for key in KEYS])
        lagging = logs_of(cluster)[1]
        [*cluster.migrate(range(8192, 16384), 2)]
        cluster.step(2, (DECIDE, 77, 1))
    _, machines = recovered({1: lagging, 2: logs_of(cluster)[2]})
    assert stored(machines[1]) == dict.fromkeys(filter(machines[1].owns, KEYS), 5)


def test_a_group_that_begins_empty_gets_the_functions() -> None:
    with LoggedCluster(groups=1) as cluster:
        cluster.step(1, pack_effects(1, None, 1, [pack_commands([[SET_LIBRARY, b"f", b"code"]])]))
        [*cluster.migrate(range(8192, 16384), 2)]
    _, machines = recovered({1: logs_of(cluster)[1]})
    assert machines[2].databases.scripts.libraries == {b"f": b"code"}
