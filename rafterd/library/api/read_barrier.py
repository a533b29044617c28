"""Waits until the local replica has applied all that is committed, by Raft's ReadIndex."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from rafter_core import ReadDropped
from rafterd.library.api.runtime import Runtime
from rafterd.multiraft.engine.replica import Replica

RETRY_TICKS: Final = 6


class ReadBarrier:
    """Has one request in flight. The callers that arrive meanwhile share the next."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._begun = self._passed = 0

    async def wait(self, runtime: Runtime, find: Callable[[], Replica]) -> None:
        """Wait without a timeout. `find` returns the replica, or raises."""
        begun = self._begun
        async with self._turn:
            if self._passed <= begun:
                self._begun += 1
                context = new_context(runtime)
                while not await is_caught_up(runtime, find(), context):
                    pass
                self._passed = self._begun
        find()


def new_context(runtime: Runtime) -> bytes:
    """Return the name of a request. Its retries keep it, so that a late answer counts."""
    return runtime.environment.random_bits(128).to_bytes(16, "little")


async def is_caught_up(runtime: Runtime, replica: Replica, context: bytes) -> bool:
    """Ask the leader for its commit index, and wait for that. Return False after a few ticks."""
    node, engine, applied = replica.node, runtime.host.engine, runtime.loop.create_future()

    def commit(index: int, term: int) -> None:
        if engine.replicas.get(replica.group) is replica and not runtime.is_closed:
            node.learn_commit(index, term)  # otherwise only the next heartbeat would tell it
            engine.mark(replica)

    def hear(index: int) -> None:
        if index > node.commit:
            runtime.loop.call_soon(commit, index, node.term)
        elif index <= node.applied and not (applied.done() or replica.is_installing):
            applied.set_result(None)

    replica.own_reads[context] = hear
    try:
        with contextlib.suppress(ReadDropped):
            node.read_index(context)
        engine.mark(replica)
        await asyncio.wait([applied], timeout=RETRY_TICKS * runtime.config.tick_seconds)
    finally:
        del replica.own_reads[context]
    return applied.done()
