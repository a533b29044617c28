"""Locks that expire, with fencing tokens, on three nodes: `python lock_service.py`.

A lock holder may stall until its lock has expired, and then write anyway. So each lock has an
increasing token. The protected resource remembers the highest token and rejects lower ones.
"""

import asyncio
import json
import sys
import time
from pathlib import Path

from rafterd import Node, NodeConfig

PEERS = {1: "127.0.0.1:22852", 2: "127.0.0.1:22862", 3: "127.0.0.1:22872"}
REPLY_SECONDS = 1.0  # a grant that takes longer is requested again


class Locks:
    """Stores each lock's holder and deadline. Commands carry the time, so no clock is read."""

    def __init__(self):
        self.now = 0.0
        self.token = 0
        self.held = {}  # name -> [owner, token, until]

    def apply(self, commands):
        return [getattr(self, action)(*rest) for action, *rest in map(json.loads, commands)]

    def acquire(self, now, name, owner, seconds):
        """Return a token, None if another owner has the lock."""
        self.now = max(self.now, now)  # clocks differ; this time never goes back
        holder, token, until = self.held.get(name, [owner, 0, 0.0])
        if holder != owner and until > self.now:
            return None
        if holder != owner or until <= self.now:
            self.token = token = self.token + 1
        self.held[name] = [owner, token, self.now + seconds]
        return token

    def release(self, name, token):
        """Return whether the lock was held with this token."""
        is_held = name in self.held and self.held[name][1] == token
        if is_held:
            del self.held[name]
        return is_held

    def query(self, name):
        return self.held.get(name)

    def snapshot(self):
        yield json.dumps([self.now, self.token, self.held]).encode()

    def restore(self, chunks):
        self.now, self.token, self.held = json.loads(b"".join(chunks))


class Lock:
    """`async with Lock(group, "backup", "host-1", seconds=10) as token: …`

    The lock is held for `seconds` from the start of the block. Its lease begins when the command is
    made, which may be long before a quorum answers. So the lease is longer by REPLY_SECONDS.
    """

    def __init__(self, group, name, owner, seconds):
        self.group, self.name, self.owner, self.seconds = group, name, owner, seconds

    async def __aenter__(self):
        while True:
            asked = time.time()
            command = ["acquire", asked, self.name, self.owner, self.seconds + REPLY_SECONDS]
            self.token = await self.group.propose(json.dumps(command).encode(), timeout=30)
            if self.token is not None and time.time() < asked + REPLY_SECONDS:
                return self.token
            await asyncio.sleep(0.1)

    async def __aexit__(self, *_):
        await self.group.propose(json.dumps(["release", self.name, self.token]).encode())


async def run(me):
    config = NodeConfig(node_id=me, peers=PEERS, data=Path(f"data/locks-{me}"))
    async with Node(config) as node:
        locks = await node.create_group(1, Locks)
        async with Lock(locks, "printer", f"node {me}", seconds=10) as token:
            print(f"node {me} has the lock, token {token}", flush=True)
            await asyncio.sleep(0.2)
            print(f"node {me} is done", flush=True)
        await asyncio.sleep(2)  # two nodes are needed by those that still wait


async def main(nodes):
    await asyncio.gather(*(run(node) for node in nodes))


if __name__ == "__main__":
    asyncio.run(main([int(node) for node in sys.argv[1:]] or PEERS))
