"""Which node campaigns first after a start, and when."""

from __future__ import annotations

from pathlib import Path

from rafter_core import Role
from tests.daemon.engine_bench import run, turns
from tests.daemon.shard_kit import (
    RunningServices,
    make_config,
    make_peer,
)
from tests.support.waiting import until


def test_a_running_election_is_not_started_again_at_each_tick(tmp_path: Path) -> None:
    """On a disk slower than a tick no vote became durable in the term that it was cast in."""

    async def main() -> None:
        async with RunningServices(make_config(tmp_path, groups=1)) as running:
            node = running.services.engine.replicas[1].node
            running.services.tick()
            while node.role is not Role.CANDIDATE:
                await turns(1)
            for _ in range(5):
                running.services.tick()
            await until(lambda: node.is_leader)
            assert node.term == 1

    run(main())


def test_a_node_campaigns_first_only_when_it_reaches_a_quorum(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=2, groups=2)
        async with RunningServices(config) as running:
            chosen = next(g for g in (1, 2) if config.members(g)[0] == 1)
            replicas = running.services.engine.replicas
            running.services.tick()
            assert all(replica.node.role is Role.FOLLOWER for replica in replicas.values())
            async with make_peer(config, 2) as peer:
                await until(lambda: running.services.exchanger.is_up(2, 0))
                await peer.until_up(1)
                running.services.tick()
                roles = {group: replica.node.role for group, replica in replicas.items()}
                assert roles == {
                    0: Role.PRE_CANDIDATE,
                    chosen: Role.PRE_CANDIDATE,
                    3 - chosen: Role.FOLLOWER,
                }

    run(main())
