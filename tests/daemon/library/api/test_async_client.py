"""asyncio programs use a node through its Unix socket."""

import asyncio
import tempfile
from pathlib import Path

import pytest

from rafterd import AsyncNodeClient, GroupFailed, NodeClosed, NotExecuted
from rafterd.library.api import socket_server
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter


@pytest.fixture
def path():
    with tempfile.TemporaryDirectory() as directory:  # socket paths are limited to 107 bytes
        yield Path(directory) / "socket"


@pytest.mark.slow
@with_nodes
async def test_many_calls_at_once_share_few_connections(nodes, path, monkeypatch):
    monkeypatch.setattr(socket_server, "CONNECTIONS_MAX", 40)
    async with AsyncNodeClient(path) as client:
        group = client.group(1)
        with pytest.raises(NodeClosed, match="no node answers"):
            await group.propose(b"1", timeout=0.01)
        await (await nodes.start(1, (1,), socket=path)).open_group(1, Counter)
        waiting = asyncio.create_task(group.wait_for("value", lambda value: value == 100))
        results = await asyncio.gather(*(group.propose(b"1", timeout=60) for _ in range(100)))
        await group.catch_up(timeout=60)
        assert sorted(results) == [*range(1, 101)]
        assert await waiting == await (await client.find_group(1)).read("value") == 100
        assert [each.role for each in await client.status()] == ["leader"]
        assert (await client.metrics())["groups"] == 1
        with pytest.raises(NotExecuted, match="not met"):
            await group.wait_for("value", lambda _: False, timeout=0.05)
        with pytest.raises(GroupFailed, match="not open"):
            await client.group(2).read("value", timeout=0.01)


@with_nodes
async def test_one_client_at_a_time_runs_the_task_of_the_leader(nodes, path):
    await (await nodes.start(1, (1,), socket=path)).open_group(1, Counter)
    running, began = [], asyncio.Queue()

    async def task(_term):
        running.append(asyncio.current_task())
        began.put_nowait(len(running))
        try:
            await asyncio.Future()
        finally:
            running.pop()

    async with AsyncNodeClient(path) as client:
        first = asyncio.create_task(client.group(1).while_leading(task))
        assert await began.get() == 1
        second = asyncio.create_task(client.group(1).while_leading(task))
        await client.group(1).propose(b"1", timeout=30)
        first.cancel()
        assert await began.get() == 1
        await nodes[1].close_group(1)
        with pytest.raises(GroupFailed):
            await asyncio.gather(second, nodes[1].delete_group(1))
        assert not running
