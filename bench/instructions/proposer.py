"""A library node that proposes on request: `python proposer.py PORT PEER_PORT`.

For each request it makes one `propose`, concurrently for those that arrive together.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from rafterd import Node, NodeConfig


class Counter:
    """Counts its commands."""

    def __init__(self) -> None:
        self.value = 0

    def apply(self, commands: Sequence[bytes]) -> list[int]:
        self.value += len(commands)
        return list(range(self.value - len(commands), self.value))

    def query(self, _question: object) -> int:
        return self.value

    def snapshot(self) -> list[bytes]:
        return [b"%d" % self.value]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.value = int(b"".join(chunks))


async def serve(port: int, peer_port: int) -> None:
    config = NodeConfig(node_id=1, peers={1: f"127.0.0.1:{peer_port}"}, data=Path("data"))
    async with Node(config) as node:
        group = await node.create_group(1, Counter)

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            while count := (await reader.read(1 << 16)).count(b"*"):
                if count == 1:
                    await group.propose(b"1")
                else:
                    await asyncio.gather(*(group.propose(b"1") for _ in range(count)))
                writer.write(b"+OK\r\n" * count)
            writer.close()

        async with await asyncio.start_server(answer, "127.0.0.1", port) as server:
            await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(int(sys.argv[1]), int(sys.argv[2])))
