"""A replicated counter on three nodes: `python counter.py`. With an argument, one of them."""

import asyncio
import json
import sys
from pathlib import Path

from rafterd import Node, NodeConfig

PEERS = {1: "127.0.0.1:22850", 2: "127.0.0.1:22860", 3: "127.0.0.1:22870"}


class Counter:
    """Adds up numbers. All nodes apply the same commands in the same order."""

    def __init__(self):
        self.value = 0

    def apply(self, commands):
        results = []
        for command in commands:
            self.value += int(command)
            results.append(self.value)
        return results

    def query(self, question):
        return self.value

    def snapshot(self):
        yield json.dumps(self.value).encode()

    def restore(self, chunks):
        self.value = json.loads(b"".join(chunks))


async def run(me):
    config = NodeConfig(node_id=me, peers=PEERS, data=Path(f"data/counter-{me}"))
    async with Node(config) as node:
        counter = await node.create_group(1, Counter)
        print(f"node {me} added 5:", await counter.propose(b"5", timeout=30))
        while await counter.read("value") < 5 * len(PEERS):
            await asyncio.sleep(0.1)  # the others are about to add theirs
        print(f"node {me} reads:", await counter.read("value"))
        await asyncio.sleep(1)  # two nodes are needed by one that still reads


async def main(nodes):
    await asyncio.gather(*(run(node) for node in nodes))


if __name__ == "__main__":
    asyncio.run(main([int(node) for node in sys.argv[1:]] or PEERS))
