"""Snapshots of machines that do not fit into memory."""

import asyncio
import threading
import tracemalloc

import pytest

from rafterd import GroupError, read_export
from rafterd.library.api import machine_image
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter
from tests.support.waiting import until

CHUNK_BYTES, CHUNKS = 1 << 18, 64


@pytest.fixture(autouse=True)
def small_buffer(monkeypatch):
    monkeypatch.setattr(machine_image, "BUFFER_BYTES_MAX", 2 * CHUNK_BYTES)


class Large(Counter):
    def snapshot(self):
        for _ in range(CHUNKS):
            yield bytes([self.value]) * CHUNK_BYTES

    def restore(self, chunks):
        (self.value,) = {value for chunk in chunks for value in (chunk[0], chunk[-1])}


class LargeOnDisk(Large):
    def applied_index(self):
        return 0

    def apply_at(self, _index, commands):
        return self.apply(commands)


@pytest.mark.slow
@pytest.mark.parametrize(("make", "threaded"), [(Large, True), (LargeOnDisk, False)])
@with_nodes
async def test_saving_and_restoring_hold_only_a_few_chunks(nodes, make, threaded):
    group = await nodes.open(1, make, peers=[1], threaded=threaded)
    await group.propose(b"7")
    tracemalloc.start()
    try:
        await group.snapshot()
        await nodes[1].close_group(1)
        group = await nodes[1].open_group(1, make, threaded=threaded)
        assert tracemalloc.get_traced_memory()[1] < CHUNKS * CHUNK_BYTES / 4
    finally:
        tracemalloc.stop()
    assert (await group.read("value"), await group.read("commands")) == (7, 0)


@with_nodes
async def test_a_streamed_snapshot_has_one_state_and_may_fail_half_way(nodes):
    half_way, proceed = threading.Event(), threading.Event()

    class Pausing(Large):
        def snapshot(self):
            yield from super().snapshot()
            if self.value == 1:
                raise OSError("unreadable")
            half_way.set()
            assert proceed.wait(30)
            yield bytes([self.value])

    group = await nodes.open(1, Pausing, peers=[1], threaded=True)
    await group.propose(b"1")
    with pytest.raises(GroupError, match="unreadable"):
        await group.snapshot()
    await group.propose(b"1")
    exporting = asyncio.ensure_future(group.export(nodes.path / "export"))
    await until(half_way.is_set)
    index = group.status().commit_index
    proposing = asyncio.ensure_future(group.propose(b"1"))
    await until(lambda: group.status().commit_index > index)
    proceed.set()
    await asyncio.gather(exporting, proposing)
    state = b"".join(read_export(nodes.path / "export"))
    assert state.count(2) == len(state) == CHUNKS * CHUNK_BYTES + 1
    assert not [*nodes.path.rglob("*.taking")]
