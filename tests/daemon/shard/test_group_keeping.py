"""A shard adds and removes replicas as the cluster map changes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_transport import Channel
from rafter_transport.payload import pack_item, unpack
from rafterd.cluster_map.layout import LayoutRecord, Placement
from rafterd.cluster_map.messages import Publication
from rafterd.cluster_map.records import NodeRecord
from rafterd.config.schema import Config
from rafterd.counters import GroupCounter
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.placement import replica_id
from tests.daemon.engine_bench import run
from tests.daemon.shard_kit import INCARNATION, RunningServices, make_config, write_log
from tests.support.garbage import key_spaces, uncollected
from tests.support.waiting import until
from tests.transport.support import HOST

NEXT = replica_id(1, 9)
PAYLOAD = pack_payload(1, [Batch(1, 1, 1, 1, [[b"SET", b"k", b"v"]])])


def tell(running: RunningServices, version: int, *placements: Placement) -> None:
    """Give shard 1 a map, as shard 0 would."""
    config = running.config
    own = NodeRecord(1, INCARNATION, HOST, config.peer.port, 2, HOST, config.client.port)
    layout = LayoutRecord(placements=list(placements))
    publication = Publication(version, [own], [], 1, layout)
    handlers = running.services.exchanger._handlers
    handlers[Channel.CLUSTER_MAP](1, 0, [unpack(pack_item(publication))])


@asynccontextmanager
async def shard_1(
    config: Config, *placements: Placement, version: int = 10
) -> AsyncIterator[RunningServices]:
    running = RunningServices(config, shard=1)
    starting = asyncio.create_task(running.services.start())
    tell(running, version, *placements)
    await starting
    try:
        yield running
    finally:
        await running.__aexit__()


async def settle(running: RunningServices, is_done: object) -> None:
    def look() -> object:
        running.services.tick()
        running.services.publish()
        running.services.advance_members()
        return is_done()  # type: ignore[operator]

    await until(look)
    assert not running.fatal


def state_of(running: RunningServices) -> int:
    return running.shared.get_group(1, GroupCounter.STATE)


@pytest.fixture
def config(tmp_path: Path) -> Config:
    write_log(tmp_path, {1: [PAYLOAD]}, shard=1)
    return make_config(tmp_path, shards=2, groups=1)


def test_a_removed_replica_loses_its_data_and_never_returns(config: Config) -> None:
    async def main() -> None:
        async with shard_1(config, version=3) as running:
            store = running.services.host.store
            await settle(running, lambda: running.machine(1).key_count == 1)
            leaving = Placement(1, 5, [2], [1], is_settled=False)
            tell(running, 5, leaving)
            await settle(running, lambda: running.services.places.unsettled)
            assert 1 in running.services.engine.replicas, "it may still be needed"
            tell(running, 6, Placement(1, 5, [2]))
            await settle(running, lambda: 1 not in store.groups())
            await settle(running, lambda: running.services._keeper._task is None)
            assert state_of(running) == GroupState.ABSENT
            assert running.shared.get_group(1, GroupCounter.KEYS) == 0
        # The map that the next start finds is older.
        async with shard_1(config, version=4) as again:
            await settle(again, lambda: again.services._keeper._task is None)
            assert 1 not in again.services.engine.replicas

    run(main())


def test_a_removed_replica_leaves_no_reference_cycles(config: Config) -> None:
    """A shard hardly ever collects old objects: a drained node kept the memory of all its keys."""

    async def main() -> None:
        async with shard_1(config, version=3) as running:
            await settle(running, lambda: running.machine(1).key_count == 1)
            assert key_spaces() == 1
            tell(running, 6, Placement(1, 5, [2]))
            await settle(running, lambda: 1 not in running.services.host.store.groups())
            await settle(running, lambda: running.services._keeper._task is None)
            assert key_spaces() == 0

    with uncollected():
        run(main())


@pytest.mark.slow
def test_a_returning_group_gets_a_new_replica_without_the_old_data(config: Config) -> None:
    async def main() -> None:
        async with shard_1(config, Placement(1, 9, [2, NEXT])) as running:
            await settle(running, lambda: 1 in running.services.engine.replicas)
            replica = running.services.engine.replicas[1]
            assert (replica.node.node_id, replica.node.last_index) == (NEXT, 0)
            assert running.machine(1).key_count == 0
        async with shard_1(config, Placement(1, 9, [2, NEXT])) as again:
            assert again.services.engine.replicas[1].node.node_id == NEXT, "from the start on"
        async with shard_1(config, version=8) as again:
            assert 1 in again.services.engine.replicas, "this node has an old map, or none"
            await settle(again, lambda: again.services._keeper._task is None)
            assert 1 in again.services.engine.replicas
        async with shard_1(config, Placement(1, 5, [2]), version=8) as again:
            await settle(again, lambda: again.services._keeper._task is None)
            assert 1 in again.services.engine.replicas, "the old map has no replica here at all"
            tell(again, 11, Placement(1, 11, [2]))
            await settle(again, lambda: 1 not in again.services.host.store.groups())

    run(main())
