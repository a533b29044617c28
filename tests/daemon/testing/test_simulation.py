"""Simulations pass for correct machines, and name each planted bug."""

from __future__ import annotations

import asyncio
import cProfile
import importlib
import json
import os
import random
import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from rafterd.library.catalog.gossip import Gossip
from rafterd.library.catalog.records import Catalog
from rafterd.testing import ALL, Fault, History, Outcome, SimulationFailed, simulate
from tests.daemon.testing import faulty
from tests.daemon.testing.faulty import AnswersByNumber, Notes, Store, commands, questions

ROOT = Path(__file__).parents[3]
CALLS_MAX = 1_000_000
"""The function call budget for three seeds with fixed members."""


def failure(make: Callable[[], Any], seed: int = 0) -> str:
    with pytest.raises(SimulationFailed) as caught:
        simulate(make, commands, seeds=[seed], questions=questions)
    return str(caught.value)


@pytest.mark.slow
def test_a_correct_machine_passes_under_all_faults() -> None:
    report = simulate(Store, commands, seeds=range(3), questions=questions)
    assert report.seeds == [0, 1, 2]
    assert set(report.faults) == set(ALL)
    assert report.commands > 100
    assert report.questions > 10
    assert "3 seeds" in str(report)


@pytest.mark.slow
def test_a_wiped_node_that_votes_is_detected(monkeypatch) -> None:
    monkeypatch.setattr(Gossip, "has_other_disk", lambda *_: False)
    monkeypatch.setattr(Catalog, "merge_trust", lambda *_: False)
    monkeypatch.setattr(Gossip, "is_trusted", lambda *_: True)
    with pytest.raises(SimulationFailed, match="loses its disk"):
        simulate(Store, commands, seeds=range(30), faults=[Fault.DISK_LOSS, Fault.CRASH])


@pytest.mark.slow
def test_a_correct_durable_machine_passes() -> None:
    simulate(Notes, commands, seeds=range(2), questions=questions)


@pytest.mark.slow
def test_results_and_answers_travel_as_between_real_nodes() -> None:
    simulate(AnswersByNumber, commands, seeds=[0], questions=questions)


@pytest.mark.slow
@pytest.mark.interpreted
def test_a_small_simulation_does_little_work() -> None:
    simulate(Store, commands, seeds=[9])  # all is loaded then
    with cProfile.Profile() as profile:
        simulate(
            Store, commands, seeds=range(3), faults={*ALL} - {Fault.DISK_LOSS, Fault.MEMBERSHIP}
        )
    assert sum(function.callcount for function in profile.getstats()) < CALLS_MAX


@pytest.mark.slow
def test_the_other_process_of_a_simulation_loads_no_node() -> None:
    program = (
        "import sys, rafterd.testing.elsewhere\n"
        "assert not {'asyncio', 'rafter_core', 'rafter_kv'} & sys.modules.keys()\n"
    )
    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("make", "what", "cause"),
    [
        (faulty.ReadsClock, "command 1,", r"a clock is read, by time.time in .*faulty.py:\d+"),
        (faulty.ReadsDate, "command 1,", r"a clock is read, by datetime.now in .*faulty.py:\d+"),
        (faulty.DrawsNumber, "command 1,", r"a random number is drawn, by .* in .*faulty.py:\d+"),
        (faulty.IteratesSet, "differ after command", "the order of a set"),
        (faulty.WritesSet, "differ after command", "the order of a set"),
        (faulty.LosesUpdate, "an update is lost", "does not see the effect"),
        (faulty.ForgetsCount, "differ after command", "`count` is missing there"),
        (faulty.ForgetsAnswer, "differently", "`count` is missing from `snapshot`"),
        (faulty.SharesState, "command 1,", "a class attribute"),
        (faulty.ChangesInQuery, "`query` has changed the state", "runs on one node only"),
        (faulty.CapturesLive, "has changed while it was written", "copy it in `snapshot`"),
    ],
)
def test_a_planted_fault_is_found_and_named(make: type[Store], what: str, cause: str) -> None:
    story = failure(make)
    first_line = story.partition("\n")[0]
    assert first_line.startswith("seed 0: ")
    assert what in first_line
    assert re.search(f"Likely cause: .*{cause}", story)
    assert story.endswith("simulate(..., seeds=[0])")


@pytest.mark.slow
def test_an_exception_of_the_machine_is_shown_with_its_line() -> None:
    story = failure(faulty.Raises)
    assert "`apply` raised LookupError('seven')" in story
    assert 'raise LookupError("seven")' in story
    assert "rafterd/testing" not in story


@pytest.mark.slow
def test_the_report_lists_the_preceding_faults() -> None:
    story = failure(faulty.ForgetsCount)
    assert re.search(r"\d\.\d{3}  node \d leads", story)
    blamed = re.search(r"(node \d) began with the snapshot after command (\d+)", story)
    assert blamed is not None
    begun = re.findall(rf"{blamed[1]} restores the snapshot taken after command (\d+)", story)
    assert begun[-1] == blamed[2]


@pytest.mark.slow
def test_a_seed_that_fails_fails_in_the_same_way_in_every_process() -> None:
    program = (
        "from rafterd.testing import simulate\n"
        "from tests.daemon.testing.faulty import ForgetsCount, commands\n"
        "simulate(ForgetsCount, commands, seeds=[4])\n"
    )
    ends = []
    for seed in ("1", "2"):
        done = subprocess.run(
            [sys.executable, "-c", program],
            capture_output=True,
            cwd=ROOT,
            env=os.environ | {"PYTHONHASHSEED": seed},
            text=True,
            check=False,
        )
        ends.append(done.stderr.partition("SimulationFailed: ")[2])
    assert ends[0].startswith("seed 4: ")
    assert ends[0] == ends[1]


@pytest.mark.slow
def test_a_check_gets_the_history_and_its_failure_is_reported() -> None:
    histories: list[History] = []
    simulate(Store, commands, seeds=[1, 2], check=histories.append)
    for history in histories:
        total = sum(int(command.partition(b"=")[2]) for command in history.commands)
        assert sum(history.machine.numbers.values()) == total
        assert len(history.done) > 30
        for operation in history.done:
            assert history.commands[operation.position - 1] == operation.command
        assert {each.outcome for each in history.operations} <= set(Outcome)

    def complain(history: History) -> None:
        assert len(history.commands) < 10, "too many"

    with pytest.raises(SimulationFailed, match=r"`check` raised AssertionError: too many"):
        simulate(Store, commands, seeds=[1], check=complain)


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1, 5])
def test_a_cluster_has_any_number_of_nodes(nodes: int) -> None:
    report = simulate(Store, commands, seeds=[1], nodes=nodes)
    assert report.commands > 30


@pytest.mark.slow
def test_a_test_may_run_in_an_event_loop_itself() -> None:
    async def main() -> None:
        simulate(Store, commands, seeds=[1])
        await asyncio.sleep(0)

    asyncio.run(main())


def test_an_empty_simulation_is_an_error() -> None:
    with pytest.raises(ValueError, match="0 seeds and 3 nodes"):
        simulate(Store, commands, seeds=range(0))


@pytest.mark.slow
def test_faults_can_be_chosen() -> None:
    assert not simulate(Store, commands, seeds=[1], faults=()).faults
    assert set(simulate(Store, commands, seeds=[1], faults=[Fault.PAUSE]).faults) == {Fault.PAUSE}


@pytest.mark.slow
def test_a_skipped_cross_process_check_is_reported() -> None:
    class Local(Store):
        """Cannot be imported by another process."""

    with pytest.warns(UserWarning, match="the order of sets was not tested"):
        simulate(Local, commands, seeds=[1])


@pytest.mark.slow
def test_an_error_in_the_command_generator_is_not_blamed_on_the_machine() -> None:
    def no_bytes(_: object) -> Any:
        return "text"

    with pytest.raises(SimulationFailed, match="`commands` or `questions` raised TypeError"):
        simulate(Store, no_bytes, seeds=[1])


@pytest.mark.slow
def test_the_test_in_the_manual_passes_and_finds_a_fault(tmp_path: Path) -> None:
    manual = (ROOT / "docs" / "guides" / "library.md").read_text(encoding="utf-8")
    blocks = re.findall(r"^```python\n(.*?)^```$", manual, re.DOTALL | re.MULTILINE)
    (text,) = [block for block in blocks if "import simulate" in block]
    path = tmp_path / "test_stock.py"
    options = ["-q", "-p", "no:cacheprovider", "-W", "error"]
    command = [sys.executable, "-m", "pytest", *options, str(path)]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    path.write_text(text, encoding="utf-8")
    subprocess.run(command, check=True, cwd=tmp_path, env=environment)
    path.write_text(text.replace("sorted(self.pieces.items())", "[]"), encoding="utf-8")
    failed = subprocess.run(
        command, check=False, cwd=tmp_path, env=environment, capture_output=True, text=True
    )
    assert re.search("Likely cause: .*`pieces` is missing there", failed.stdout)


def lock_command(draw: random.Random) -> bytes:
    name, owner = draw.choice("ab"), draw.choice("xyz")
    if draw.random() < 0.3:
        return json.dumps(["release", name, draw.randint(1, 20)]).encode()
    return json.dumps(["acquire", time.time(), name, owner, draw.random()]).encode()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "machine", "command"),
    [
        ("counter", "Counter", lambda draw: b"%d" % draw.randint(1, 9)),
        ("lock_service", "Locks", lock_command),
    ],
)
def test_the_examples_pass_a_simulation(
    module: str, machine: str, command: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(ROOT / "examples")
    simulate(getattr(importlib.import_module(module), machine), command, seeds=range(2))
    monkeypatch.delitem(sys.modules, module)


@pytest.mark.slow
def test_real_time_and_randomness_are_restored_afterwards() -> None:
    functions = time.time, time.monotonic, os.urandom
    failure(faulty.ReadsClock)
    assert (time.time, time.monotonic, os.urandom) == functions


@pytest.mark.slow
def test_rafterd_does_not_load_the_simulated_world() -> None:
    program = (
        "import sys, rafterd; rafterd.Node\n"
        "assert not [name for name in sys.modules if name.startswith('rafterd.testing')]\n"
        "import rafterd.testing; assert 'rafterd.testing.run' not in sys.modules\n"
    )
    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True)
