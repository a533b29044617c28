"""Nodes within a program: groups that are opened, used and left."""

from __future__ import annotations

import asyncio
import dataclasses
import os
from collections.abc import Sequence
from pathlib import Path

import pytest

from rafterd.library.api.errors import GroupError, GroupFailed
from rafterd.library.api.node import Node
from rafterd.multiraft.host.events import GroupStopped
from tests.daemon.library.api.kit import closed, configs, started
from tests.daemon.multiraft.machines import Counter


@pytest.mark.slow
def test_commands_of_all_nodes_are_applied_once_by_all(tmp_path: Path) -> None:
    async def main() -> None:
        nodes = [Node(config) for config in configs(tmp_path, 3).values()]
        await asyncio.gather(*(node.start() for node in nodes))
        groups = await asyncio.gather(*(node.open_group(1, Counter) for node in nodes))
        results = await asyncio.gather(*(g.propose(b"1") for g in groups for _ in range(20)))
        assert {*results} == {*range(1, 61)}
        for group in groups:
            assert await group.read("value") == 60
            assert await group.read("commands") == 60
        await asyncio.gather(*(node.close() for node in nodes))

    asyncio.run(main())


@pytest.mark.slow
def test_a_closed_node_holds_no_descriptor(tmp_path: Path) -> None:
    async def main() -> None:
        config, nodes, opened = configs(tmp_path, 1)[1], [], []
        for _ in range(3):
            async with Node(config) as node:
                await (await node.open_group(1, Counter)).propose(b"1")
            nodes.append(node)
            opened.append(len(os.listdir("/proc/self/fd")))
        assert opened[-1] <= opened[0]

    asyncio.run(main())


@pytest.mark.slow
def test_a_restarted_node_resumes_from_its_snapshot_and_log(tmp_path: Path) -> None:
    async def main() -> None:
        config = configs(tmp_path, 1)[1]
        async with Node(config) as node:
            group = await node.open_group(1, Counter)
            for _ in range(3):
                await group.propose(b"5")
            taken = await group.snapshot()
            assert taken.index >= 3
            await group.propose(b"5")
        async with Node(config) as node:
            group = await node.open_group(1, Counter)
            assert await group.read("value", stale=True) in (15, 20), (
                "that of a majority may be new"
            )
            assert await group.read("value") == 20
            assert await group.propose(b"1") == 21

    asyncio.run(main())


@pytest.mark.slow
def test_an_added_node_catches_up_and_votes_and_a_removed_one_is_not_needed(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        all_configs = configs(tmp_path, 4)
        old = {node: all_configs[node].peers[node] for node in (1, 2, 3)}
        nodes = {
            node: Node(dataclasses.replace(config, peers=old if node < 4 else config.peers))
            for node, config in all_configs.items()
        }
        await asyncio.gather(*(node.start() for node in nodes.values()))
        groups = {
            number: await node.open_group(1, Counter, members=(1, 2, 3))
            for number, node in nodes.items()
        }
        assert await groups[1].propose(b"7") == 7
        await groups[2].add(4, all_configs[4].peers[4])
        assert groups[2].members.voters == (1, 2, 3, 4)
        assert await groups[4].read("value") == 7
        await groups[4].remove(groups[4].leader or 1)
        assert len(groups[4].members.voters) == 3
        assert await groups[4].propose(b"1") == 8
        await closed(nodes.values())

    asyncio.run(main())


@pytest.mark.slow
def test_leadership_moves_to_the_node_that_is_named(tmp_path: Path) -> None:
    async def main() -> None:
        nodes = [Node(config) for config in configs(tmp_path, 3).values()]
        groups = await started(nodes)
        await groups[0].propose(b"1")
        for to in (1, 2, 3):
            assert await groups[0].transfer(to) == to
            assert await groups[0].propose(b"1") == to + 1
        await closed(nodes)

    asyncio.run(main())


class Failing(Counter):
    def apply(self, commands: Sequence[bytes]) -> list[int]:
        if b"0" in commands:
            raise ZeroDivisionError("as planned")
        return super().apply(commands)


def test_a_machine_that_raises_stops_its_group_and_no_other(tmp_path: Path) -> None:
    async def main() -> None:
        async with Node(configs(tmp_path, 1)[1]) as node:
            failing = await node.open_group(1, Failing)
            other = await node.open_group(2, Counter)
            await failing.read("value")  # the election must not use up the short timeout
            events = node.events()
            with pytest.raises(GroupError):
                await failing.propose(b"0", timeout=0.5)
            async for event in events:
                if isinstance(event, GroupStopped):
                    assert event.group == 1
                    assert "as planned" in event.reason
                    break
            with pytest.raises(GroupFailed, match="as planned"):
                await failing.read("value", stale=True)
            assert await other.propose(b"2") == 2

    asyncio.run(main())
