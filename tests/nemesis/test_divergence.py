"""A round in which one replica silently gets other data, with frequent integrity checks."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_storage.layout_writer import CopiedLog
from rafterd.config.loading import load_config
from rafterd.recovery import skipping
from rafterd.recovery.skipping import Replacement
from tests.cluster.workload import connect
from tests.nemesis.cluster import CONFIG, Ground
from tests.nemesis.faults import FAULT_OF_NAME, FaultRecord
from tests.nemesis.losing import until
from tests.nemesis.plan import Event, Plan, Shape
from tests.nemesis.round import run_round

PLAN = Plan(
    seed=1,
    number=0,
    seconds=25.0,
    shape=Shape(3, 1, 1, 3),
    faults=("diverge", "kill", "partition"),
    events=(
        Event(1.0, 0.2, "diverge", (3,), 0),
        Event(8.0, 2.0, "partition", (2,), 0),
        Event(15.0, 0.8, "kill", (1,), 0),
    ),
    small_disk=0,
)


def altered(log: CopiedLog, index: int) -> Replacement:
    (entry,) = log.entries(index, index + 1, 0)
    return Replacement(entry.payload.replace(b"right value", b"wrong value"), [])


@contextlib.contextmanager
def diverging(ground: Ground, event: Event, _record: FaultRecord) -> Iterator[None]:
    """Change a value in the log of a stopped node, with valid checksums."""
    node = ground.cluster[event.nodes[0]]
    with connect(node.client_port) as client:
        transaction = client.pipeline().set("planted", "right value")
        _, (index,) = transaction.execute_command("RAFTER.MARK", "here").execute()
    yield
    node.terminate()
    config = load_config(node.config_path).config
    assert skipping.skip_entry(config, node.data_directory, 1, index, lambda *_: True)
    node.start()
    until(lambda: "integrity check failed" in node.log(), "the difference is found")
    until(lambda: node.is_ready() and node.metric("rafter_repairs_total"), "it is rebuilt")
    until(lambda: not node.metric("rafter_repairs_pending"), "the repair is complete")


@pytest.mark.long
@pytest.mark.timeout(300)
def test_only_the_replica_that_differs_is_rebuilt_under_load_and_faults(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(skipping, "replacement_for", altered)
    monkeypatch.setitem(FAULT_OF_NAME, "diverge", diverging)
    monkeypatch.setitem(CONFIG, "storage", CONFIG["storage"] + "\ncheck_interval_seconds = 2")
    monkeypatch.delitem(CONFIG, "snapshot")  # a leader's snapshot would undo the change unnoticed
    result = run_round(PLAN, tmp_path)
    assert [str(check) for check in result.checks if not check.is_passed] == []
    logs = [path.read_text() for path in sorted(tmp_path.glob("n?.log"))]
    assert ["integrity check failed" in log for log in logs] == [False, False, True]
