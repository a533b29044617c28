"""A program that uses the library as it is told in RESP, so that its rows run like any other.

    python library_program.py node PORT PEER_PORT    embeds a node
    python library_program.py client PORT NODE_PORT  calls that node through its socket

`PROPOSE callers calls bytes` lets concurrent callers make some calls each, and so do `READ`,
`DICT.SET`, `DICT.GET`, `DICT.TRANSFER`, `LOCK` and `QUEUE`. `DICT.FILL count` adds entries, and
`DICT.ITEMS` lists them. `FLUSHALL` replaces the dict. It ignores other commands.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random
from typing import Any

import hiredis

from bench.instructions.proposer import Counter
from rafterd import AsyncNodeClient, Node, NodeConfig
from rafterd.objects import Dict, Locks, Put, Queue, Transaction

HOST = "127.0.0.1"
SOCKET = Path("socket")
LASTING: dict[int, Callable[[], Any]] = {1: Counter, 2: Locks.machine, 3: Queue.machine}
"""The machines of the groups that stay. Those of the dicts follow."""
CALLS = (b"PROPOSE", b"READ", b"DICT.SET", b"DICT.GET", b"DICT.TRANSFER", b"LOCK", b"QUEUE")
PUTS_PER_COMMIT = 1000
TIMEOUT = 100.0


class Program:
    """`open_dict` returns the group of a number, which is to replace the one before."""

    def __init__(self, lasting: list[Any], open_dict: Callable[[int], Awaitable[Any]]) -> None:
        self._counter, locks, queue = lasting
        self._locks = Locks(locks, timeout=TIMEOUT)
        self._queue = Queue(queue, bytes, timeout=TIMEOUT)
        self._open_dict = open_dict
        self._dict_group = max(LASTING)
        self._dict: Dict[bytes]
        self._random = Random(1)

    async def serve(self, port: int) -> None:
        """Say that it is ready, and serve until the process is killed."""
        async with await asyncio.start_server(self._answer, HOST, port) as server:
            print("ready", flush=True)
            await server.serve_forever()

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests = hiredis.Reader()
        while data := await reader.read(1 << 16):
            requests.feed(data)
            while request := requests.gets():
                try:
                    await self._execute(*request)
                    writer.write(b"+OK\r\n")
                except Exception as error:  # noqa: BLE001 - the cell shows it
                    writer.write(f"-ERR {error!r}\r\n".encode())
        writer.close()

    async def _execute(self, name: bytes, *arguments: bytes) -> None:
        if name == b"FLUSHALL":
            self._dict_group += 1
            self._dict = Dict(await self._open_dict(self._dict_group), bytes, timeout=TIMEOUT)
        elif name == b"DICT.FILL":
            for left in range(int(arguments[0]), 0, -PUTS_PER_COMMIT):
                keys = (self._new_key() for _ in range(min(left, PUTS_PER_COMMIT)))
                await self._dict.commit([], [Put(key, b"value") for key in keys])
        elif name == b"DICT.ITEMS":
            await self._dict.items()
        elif name in CALLS:
            callers, calls, size = map(int, arguments)
            value = b"x" * size
            await asyncio.gather(*(self._call(name, f"{n}", calls, value) for n in range(callers)))

    async def _call(self, name: bytes, key: str, count: int, value: bytes) -> None:
        calls: dict[bytes, Callable[[], Awaitable[object]]] = {
            b"PROPOSE": lambda: self._counter.propose(value),
            b"READ": lambda: self._counter.read(None),
            b"DICT.SET": lambda: self._dict.set(key, value),
            b"DICT.GET": lambda: self._dict.get(key),
            b"DICT.TRANSFER": lambda: self._dict.transact(_transfer),
            b"LOCK": self._take_turn,
            b"QUEUE": lambda: self._pass_message(value),
        }
        for call in [calls[name]] * count:
            await call()

    async def _take_turn(self) -> None:
        await self._locks.release(await self._locks.acquire("lock", ttl=TIMEOUT))

    async def _pass_message(self, value: bytes) -> None:
        message, _ = await asyncio.gather(self._queue.get(), self._queue.put(value))
        await self._queue.ack(message)

    def _new_key(self) -> str:
        return self._random.randbytes(8).hex()


async def _transfer(tx: Transaction[bytes]) -> None:
    for key, change in ("from", -1), ("to", 1):
        tx.set(key, b"%d" % (int(await tx.get(key) or 0) + change))


async def embed(port: int, peer_port: int) -> None:
    config = NodeConfig(
        node_id=1, peers={1: f"{HOST}:{peer_port}"}, data=Path("data"), socket=SOCKET
    )
    async with Node(config) as node:

        async def open_dict(number: int) -> object:
            if number - 1 not in LASTING:
                await node.delete_group(number - 1)
            return await node.create_group(number, Dict.machine)

        lasting = [await node.create_group(number, make) for number, make in LASTING.items()]
        await Program(lasting, open_dict).serve(port)


async def call_through_socket(port: int, node_port: int) -> None:
    reader, writer = await asyncio.open_connection(HOST, node_port)
    async with AsyncNodeClient(SOCKET) as client:

        async def open_dict(number: int) -> object:
            writer.write(hiredis.pack_command(("FLUSHALL",)))
            await reader.readline()
            return client.group(number)

        await Program([client.group(number) for number in LASTING], open_dict).serve(port)


if __name__ == "__main__":
    logging.disable(logging.ERROR)  # each deleted group would be reported
    run = embed if sys.argv[1] == "node" else call_through_socket
    asyncio.run(run(int(sys.argv[2]), int(sys.argv[3])))
