"""Library nodes in one event loop, for tests written as coroutines."""

from __future__ import annotations

import asyncio
import dataclasses
import functools
import inspect
import shutil
from collections.abc import Callable, Iterable
from pathlib import Path

from rafterd import Node
from rafterd.library.api.config import NodeConfig
from rafterd.library.api.group import Group
from rafterd.library.api.machine import Machine
from tests.daemon.multiraft.machines import Counter
from tests.support.ports import free_ports


class Nodes:
    def __init__(self, path):
        self.path, self.configs, self.running = path, configs(path, 5), {}

    def __getitem__(self, node):
        return self.running[node]

    def address(self, node):
        return self.configs[node].peers[node]

    def config(self, node, peers=(1, 2, 3), **settings):
        addresses = {each: self.address(each) for each in (*peers, node)}
        return dataclasses.replace(self.configs[node], peers=addresses, **settings)

    async def start(self, node, peers=(1, 2, 3), **settings):
        self.running[node] = Node(self.config(node, peers, **settings))
        await self[node].start()
        return self[node]

    async def open(self, node, make=Counter, peers=(1, 2, 3), how="open_group", **options):
        return await getattr(await self.start(node, peers), how)(1, make, **options)

    async def three(self, make=Counter, **options):
        """Return group 1 on nodes 1 to 3, which have all applied the command 1."""
        groups = await asyncio.gather(*(self.open(n, make, **options) for n in (1, 2, 3)))
        await groups[0].propose(b"1", timeout=30)
        for group in groups:
            await group.wait_for("value", timeout=30)
        return groups

    async def stop(self, *nodes):
        for node in nodes:
            await self.running.pop(node).close()

    async def wipe(self, *nodes):
        await self.stop(*nodes)
        for node in nodes:
            shutil.rmtree(self.configs[node].data)


def with_nodes(test):
    """Run a coroutine as a test. Its first argument is a `Nodes`; the others are fixtures."""

    async def main(nodes, fixtures):
        try:
            await test(nodes, **fixtures)
        finally:
            await asyncio.gather(*map(nodes.stop, [*nodes.running]))

    @functools.wraps(test)
    def run(tmp_path, **fixtures):
        asyncio.run(main(Nodes(tmp_path), fixtures))

    first, *others = inspect.signature(test).parameters.values()
    vars(run)["__signature__"] = inspect.Signature([first.replace(name="tmp_path"), *others])
    return run


def configs(directory: Path, count: int) -> dict[int, NodeConfig]:
    first = free_ports(count)
    peers = {node: f"127.0.0.1:{first + node - 1}" for node in range(1, count + 1)}
    return {
        node: NodeConfig(node_id=node, peers=peers, data=directory / str(node), tick_seconds=0.01)
        for node in peers
    }


async def started(nodes: Iterable[Node], make: Callable[[], Machine] = Counter) -> list[Group]:
    """Start nodes, and open group 1 on each."""
    running = list(nodes)
    await asyncio.gather(*(node.start() for node in running))
    return await asyncio.gather(*(node.open_group(1, make) for node in running))


async def closed(nodes: Iterable[Node]) -> None:
    await asyncio.gather(*(node.close() for node in nodes))
