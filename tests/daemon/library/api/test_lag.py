"""A library node whose machine is behind reports that, and gets no leadership."""

import asyncio
import threading

import pytest

from rafterd import NotExecuted
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter
from tests.support.waiting import until


class Gated(Counter):
    def __init__(self, gate):
        super().__init__()
        self._gate = gate

    def apply(self, *arguments):
        self._gate.wait(60)
        return super().apply(*arguments)


@pytest.mark.slow
@with_nodes
async def test_a_transfer_waits_until_its_target_has_applied_the_log(nodes):
    gate = threading.Event()
    first, _ = await asyncio.gather(nodes.open(1), nodes.open(2))
    gate.set()
    third = await nodes.open(3, lambda: Gated(gate), threaded=True)
    await first.propose(b"1", timeout=30)
    await third.wait_for("value", timeout=30)
    await first.transfer(1)
    gate.clear()
    try:
        await first.propose(b"1", timeout=30)
        await until(lambda: nodes[3].metrics()["apply_lag_seconds"])
        with pytest.raises(NotExecuted):
            await first.transfer(3, timeout=0.5)
    finally:
        gate.set()
    assert await first.transfer(3) == 3
