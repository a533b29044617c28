"""The memory of recent log entries."""

from rafterd.library.api import log_cache
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter
from tests.support.waiting import until


@with_nodes
async def test_an_idle_group_gives_the_memory_of_its_commands_back(nodes, monkeypatch):
    trims = []
    monkeypatch.setattr(log_cache, "malloc_trim", lambda: trims.append(None))
    monkeypatch.setattr(log_cache, "IDLE_SECONDS", 0.0)
    monkeypatch.setattr("rafterd.library.api.runtime.HOUSEKEEP_SECONDS", 0.02)
    node = await nodes.start(1, [1])
    groups = [await node.create_group(number, Counter) for number in (1, 2, 3)]
    for group in groups:
        await group.propose(b"1".ljust(2 << 20), timeout=60)
    await until(lambda: trims and not node.runtime.host.store.statistics().tail_bytes)
    assert [await group.propose(b"1", timeout=60) for group in groups] == [2, 2, 2]
