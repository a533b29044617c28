"""A program with a node in it: `python -m tests.cluster.library.library_node NODE PORT DIRECTORY`.

Each line of its standard input is a command for its counter, or "read"; the answer is a line.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from rafterd import GroupError, Node, NodeConfig
from tests.daemon.multiraft.machines import Counter

NODES = 3
PROXY_HOST = "127.0.0.2"
"""Peers reach each node through a proxy on this host."""


async def main(number: int, first_port: int, directory: Path) -> None:
    peers = {node: f"{PROXY_HOST}:{first_port + node}" for node in range(1, NODES + 1)}
    config = NodeConfig(
        node_id=number,
        peers=peers,
        listen=f"127.0.0.1:{first_port + number}",
        data=directory,
        tick_seconds=0.02,
    )
    loop = asyncio.get_running_loop()
    lines = asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async with Node(config) as node:
        group = await node.open_group(1, Counter)

        async def answer(line: str) -> None:
            try:
                if line == "read":
                    result = await group.read("value", timeout=20)
                else:
                    result = await group.propose(line.encode(), timeout=20)
            except GroupError as error:
                result = type(error).__name__
            print(line, result, flush=True)  # noqa: T201

        tasks = set()
        while line := await lines.readline():
            task = asyncio.create_task(answer(line.decode().strip()))
            tasks.add(task)
            task.add_done_callback(tasks.discard)
        await asyncio.gather(*tasks)


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), int(sys.argv[2]), Path(sys.argv[3])))
