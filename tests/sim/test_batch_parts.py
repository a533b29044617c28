"""Batches that are cut into parts, under faults. Here a few short commands fill a message."""

import pytest

from rafter_transport import outbox
from rafterd.multiraft.engine import raft_sender
from rafterd.multiraft.routing import batch_forming, group_service, router
from tests.sim.plans import quick, small
from tests.sim.simulation import Simulation
from tests.support.scale import scaled


@pytest.mark.interpreted
@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 1 + scaled(4, 12)))
def test_parts_keep_histories_linearizable(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (outbox, raft_sender, batch_forming, group_service):
        monkeypatch.setattr(module, "MESSAGE_BYTES", 20)
    monkeypatch.setattr(batch_forming, "UNCUT_BYTES_MAX", 30)
    weights: set[float] = set()

    def form_batch(*arguments):
        outbound = batch_forming.form_batch(*arguments)
        weights.add(outbound.weight)
        return outbound

    monkeypatch.setattr(router, "form_batch", form_batch)
    assert Simulation(seed, change=lambda plan: quick(small(plan))).run().violation == ""
    assert min(weights) < 1.0
