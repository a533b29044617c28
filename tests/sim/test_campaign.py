"""Many runs and what they amount to."""

from __future__ import annotations

import itertools
import multiprocessing
import os
import signal
from collections import Counter as Tally
from collections.abc import Callable
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from tests.sim import __main__ as program
from tests.sim import campaign, simulation
from tests.sim.campaign import PAIRS, STRUCK, Run, Summary, run_seeds
from tests.sim.faults import KINDS
from tests.sim.growth import JOINED
from tests.sim.mover import MOVED
from tests.sim.plans import quick, with_shape
from tests.sim.steps import STEPS


def fake_run(seed: int) -> Run:
    violation = "two leaders\nof a term" if seed == 3 else ""
    tally = Tally({"drop": 2, "drop + pause": 1, f"drop while {STEPS[0]}": 1, JOINED: 1, MOVED: 2})
    return Run(seed, "a plan", violation, "abc", 100, tally, 0.5)


@pytest.mark.parametrize("processes", [1, 2])
def test_runs_come_in_the_order_of_their_seeds(processes: int) -> None:
    assert [run.seed for run in run_seeds(range(1, 9), processes, fake_run)] == [*range(1, 9)]


def spin() -> None:
    while True:
        pass


@pytest.mark.parametrize(
    ("fail", "message"),
    [
        (lambda: 1 // 0, "ZeroDivisionError"),
        (lambda: os.kill(os.getpid(), signal.SIGKILL), "died with status -9"),
        (spin, "does not end"),
    ],
)
def test_a_run_without_a_result_is_a_violation_of_its_seed_alone(
    fail: Callable[[], object], message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(seed: int) -> Run:
        if seed == 5:
            fail()
        return fake_run(seed)

    monkeypatch.setattr(campaign, "CPU_SECONDS_MAX", 0.5 if fail is spin else 100)
    before, failed, after = run_seeds([4, 5, 6], 2, run)
    assert (before, failed.seed, after) == (fake_run(4), 5, fake_run(6))
    assert message in failed.violation


def test_a_campaign_that_is_given_up_leaves_no_process() -> None:
    def run(seed: int) -> Run:
        if seed > 1:
            signal.pause()
        return fake_run(seed)

    others = multiprocessing.active_children()
    assert next(run_seeds(range(1, 9), 3, run)).seed == 1
    assert {*multiprocessing.active_children()} <= {*others}


def test_a_reference_cycle_does_not_hide_a_wrong_history(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(simulation, "dropped_cycles", lambda: Tally(["KeySpace"]))
    monkeypatch.setattr(simulation, "check_all", lambda _: ["a lost write"])
    run = campaign.run_seed(14, lambda plan: quick(with_shape(plan, 1, 1)))
    assert "a lost write" in run.violation


def test_a_summary_counts_and_names_what_never_happened() -> None:
    summary = Summary()
    for seed in range(1, 5):
        summary.add(fake_run(seed))
    assert (summary.runs, summary.operations, summary.faults) == (4, 400, 8)
    assert len(summary.missing_pairs) == len(PAIRS) - 1
    assert [*summary.lines()][-1] == "4 seeds, 1 violations"
    moves = "nodes joined 4, left 0; groups came to another place 8 times; nodes went on alone 0"
    assert moves in [*summary.lines()]
    struck = next(line for line in summary.lines() if line.startswith("faults while"))
    assert f"1 of {len(STRUCK)}, the rarest" in struck
    assert "400 operations in 2 s of CPU, 200 a second" in [*summary.lines()]


def test_there_are_fifteen_kinds_of_faults_at_least() -> None:
    assert len(KINDS) >= 15
    assert len(PAIRS) == len(KINDS) * (len(KINDS) - 1) // 2


def test_a_violation_is_printed_with_the_command_that_replays_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        program, "run_seeds", lambda seeds, processes, run: run_seeds(seeds, 1, fake_run)
    )
    result = CliRunner().invoke(program.main, ["--seeds", "4", "--quick", "--nodes", "1"])
    assert result.exit_code == 1
    assert "again: python -m tests.sim --seed 3 --trace --quick --nodes 1\n" in result.output
    first, *_, failed, last = result.output.splitlines()
    assert first == "seeds 1 to 4"
    assert (failed, last) == ("seed 3 failed: two leaders", "4 seeds, 1 violations")
    result = CliRunner().invoke(program.main, ["--seeds", "2"])
    assert (result.exit_code, result.output.splitlines()[-1]) == (0, "2 seeds, 0 violations")


def test_a_campaign_begins_no_seed_after_its_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program, "run_seeds", lambda seeds, processes, run: map(fake_run, seeds))
    clock = SimpleNamespace(monotonic=itertools.count(step=25).__next__)
    monkeypatch.setattr(program, "time", clock)
    result = CliRunner().invoke(program.main, ["--from", "2", "--minutes", "2", "--small"])
    assert result.output.splitlines()[-1] == "4 seeds, 1 violations"
    assert "again: python -m tests.sim --seed 3 --trace --small\n" in result.output


@pytest.mark.quick
def test_one_seed_can_be_traced() -> None:
    result = CliRunner().invoke(program.main, ["--seed", "14", "--quick", "--trace"])
    lines = result.output.splitlines()
    assert result.exit_code == 0
    assert lines[-1] == "1 seeds, 0 violations"
    assert any("APPEND" in line for line in lines)


def test_the_numbers_of_nodes_and_groups_can_be_given() -> None:
    result = CliRunner().invoke(program.main, "--seed 14 --quick --nodes 1 --groups 8")
    assert result.exit_code == 0
    assert "seed 14: 1 nodes" in result.output
    assert "8 groups of 1" in result.output
