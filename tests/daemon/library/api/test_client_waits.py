"""The waits and campaigns of clients leave room for other calls, and outlast their node."""

import asyncio
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from rafterd import AsyncNodeClient, NodeClient, NodeClosed, NotExecuted
from rafterd.library.api import socket_calls, socket_server
from rafterd.objects import Locks
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter
from tests.support.waiting import until


@pytest.fixture
def path():
    with tempfile.TemporaryDirectory() as directory:  # socket paths are limited to 107 bytes
        yield Path(directory) / "socket"


async def start(nodes, path, make=Counter):
    return await (await nodes.start(1, (1,), socket=path)).open_group(1, make)


@pytest.mark.slow
@pytest.mark.parametrize("count", [60, pytest.param(600, marks=pytest.mark.long)])
@with_nodes
async def test_lock_waiters_leave_room_for_the_holder_and_outlast_a_restart(
    nodes, path, monkeypatch, count
):
    monkeypatch.setattr(socket_server, "CONNECTIONS_MAX", 45)
    await start(nodes, path, Locks.machine)
    async with AsyncNodeClient(path) as client, AsyncNodeClient(path) as other:
        locks = Locks(client.group(1), timeout=30)

        async def work():
            async with locks.hold("lock", ttl=100) as lease:
                return lease.token

        lease = await locks.acquire("lock", ttl=1000)
        tokens = asyncio.gather(*(work() for _ in range(count)))
        await until(lambda: len(nodes[1]._server._shared_waits) >= count - 8)
        await Locks(other.group(1)).renew(lease)
        await nodes.stop(1)
        await start(nodes, path, Locks.machine)
        assert await locks.release(lease)
        assert len({*await tokens}) == count


@with_nodes
async def test_each_shared_wait_ends_on_its_own(nodes, path):
    await start(nodes, path)
    async with AsyncNodeClient(path) as client:
        group, shared = client.group(1), nodes[1]._server._shared_waits
        waits = [asyncio.create_task(group.wait_for("value", (2).__eq__)) for _ in range(20)]
        with pytest.raises(NotExecuted, match="not met"):
            await asyncio.create_task(group.wait_for("value", timeout=0.3))
        assert await asyncio.gather(group.wait_for("value"), group.propose(b"1")) == [1, 1]
        await client.find_group(1)
        for _ in range(10):
            waits.pop().cancel()
        await until(lambda: len(shared) <= 10)
        await nodes.stop(1)
        assert {*map(type, await asyncio.gather(*waits, return_exceptions=True))} == {NodeClosed}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "value"),
    [("WAITING_CONNECTIONS_MAX", 2), ("SHARED_WAITS_MAX", 2)],
)
@with_nodes
async def test_waits_that_the_node_refuses_poll(nodes, path, monkeypatch, name, value):
    monkeypatch.setattr(socket_server, name, value)
    await start(nodes, path)
    async with AsyncNodeClient(path) as client:
        group, asked = client.group(1), set()
        waits = asyncio.gather(
            *(group.wait_for("value", lambda found, n=n: found or asked.add(n)) for n in range(20))
        )
        await until(lambda: len(asked) == 20)
        await (await client.find_group(1)).propose(b"1")
        assert await waits == [1] * 20


@pytest.mark.slow
@with_nodes
async def test_more_waiting_threads_than_connections_leave_room_for_a_call(
    nodes, path, monkeypatch
):
    monkeypatch.setattr(socket_server, "CONNECTIONS_MAX", 6)
    monkeypatch.setattr(socket_server, "WAITING_CONNECTIONS_MAX", 4)
    await start(nodes, path)
    with NodeClient(path) as client, ThreadPoolExecutor(12) as pool:
        group, asked = client.group(1), set()
        waits = [
            pool.submit(group.wait_for, "value", lambda found, n=n: found or asked.add(n))
            for n in range(12)
        ]
        await until(lambda: len(asked) == 12)
        await asyncio.to_thread(group.propose, b"1")
        assert await asyncio.gather(*map(asyncio.wrap_future, waits)) == [1] * 12


@pytest.mark.slow
@pytest.mark.parametrize("is_blocking", [False, True])
@with_nodes
async def test_leading_and_waiting_clients_campaign_again_after_a_restart(
    nodes, path, monkeypatch, is_blocking
):
    monkeypatch.setattr(socket_calls, "CALL_SECONDS", 0.01)
    terms, client = [], (NodeClient if is_blocking else AsyncNodeClient)(path)
    group = client.group(1)

    def task(term, _lost=None):
        terms.append(term)
        return group.wait_for("value", lambda _: term > terms[0], timeout=20)

    def campaign():
        return (
            asyncio.to_thread(group.while_leading, task)
            if is_blocking
            else group.while_leading(task)
        )

    with pytest.raises(NodeClosed, match="no node answers"):
        await campaign()
    local = await start(nodes, path)
    campaigns = asyncio.gather(campaign(), campaign())
    await until(lambda: terms)
    await local.propose(b"1")
    await nodes.stop(1)
    assert not (await asyncio.wait([campaigns], timeout=0.2))[0]
    await start(nodes, path)
    assert await campaigns == [1, 1]
    assert terms[0] < terms[1] == terms[2]
    client.close() if is_blocking else await client.close()
