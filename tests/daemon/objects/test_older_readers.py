"""Models are written in the form of 0.6.0 while a program with that release may read them."""

import asyncio
import tempfile
from pathlib import Path

import pytest
from pydantic import BaseModel

from rafter_storage.data_directory import DataDirectory
from rafterd import AsyncNodeClient, NodeClient
from rafterd.library.catalog import older_readers
from rafterd.library.catalog.records import Catalog
from rafterd.objects import Dict, DictState2, SyncDict, proxy
from rafterd.objects.shapes import Shape
from tests.daemon.library.api.kit import with_nodes


class Address(BaseModel):
    city: str = ""
    floor: int = 0


class OlderClient(AsyncNodeClient):
    def _greeted(self, reply):
        super()._greeted(reply[:2])


@pytest.fixture
def sockets():
    with tempfile.TemporaryDirectory() as directory:  # for short paths
        yield Path(directory)


def is_exact(packed):
    if Shape(Address, "0.6.0").read(packed).model_fields_set == {"city"}:
        return True
    assert len(packed) < 30
    return False


async def writes_exactly(group):
    await Dict(group, Address, timeout=30).delete("a")
    await (values := Dict(group, Address, timeout=30)).set("a", Address(city="a"))
    assert (await values.get("a")).model_fields_set == {"city"}
    return is_exact(await proxy(DictState2, group, timeout=30).get("a"))


@with_nodes
async def test_all_writers_know_of_an_older_client_for_some_weeks(nodes, sockets, monkeypatch):
    async def start(node):
        await nodes.start(node, (1, 2), socket=sockets / str(node))
        return await nodes[node].create_group(1, Dict.machine)

    one, _ = await asyncio.gather(start(1), start(2))
    with NodeClient(sockets / "1") as brief:
        values = SyncDict(brief.group(1), Address, timeout=30)
        await asyncio.to_thread(values.set, "a", Address(city="a"))
    assert not is_exact(await proxy(DictState2, one, timeout=30).get("a"))
    async with AsyncNodeClient(sockets / "1") as new, OlderClient(sockets / "2") as old:
        assert [await writes_exactly(each) for each in (one, new.group(1))] == [False, False]
        await Dict(old.group(1), Address, timeout=30).get("a")
        assert [await writes_exactly(each) for each in (one, new.group(1))] == [True, True]
    await nodes.stop(1, 2)
    one, _ = await asyncio.gather(start(1), start(2))
    assert await writes_exactly(one)
    monkeypatch.setattr(older_readers, "MEMORY_DAYS", -1)
    assert not await writes_exactly(one)


@with_nodes
async def test_a_node_that_holds_its_upgrade_writes_for_the_previous_release(nodes):
    node = await nodes.start(1, [1], hold_upgrade=True)
    assert await writes_exactly(await node.create_group(1, Dict.machine))


@with_nodes
async def test_an_upgraded_node_expects_older_clients_before_they_reconnect(nodes):
    assert not await writes_exactly(await nodes.open(1, Dict.machine, [1]))
    await nodes.stop(1)
    directory = DataDirectory.acquire(nodes.configs[1].data)
    catalog = Catalog.load(directory)
    Catalog(nodes=catalog.nodes, groups=catalog.groups).store(directory)
    directory.release()
    group = await nodes.open(1, Dict.machine, [1])
    assert await writes_exactly(group)
    values = Dict(group, int, timeout=30)
    await values.transact(lambda _: Address(city="a"), idempotency_key="k", returns=Address)
    assert is_exact(await proxy(DictState2, group).remembered("k"))
