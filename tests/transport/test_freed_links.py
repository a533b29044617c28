"""Links leave no reference cycles: a shard would keep them, with their buffers."""

import asyncio
import contextlib
import gc
import socket

import pytest

from rafter_transport import Channel
from rafter_transport.dial import FAILURES
from rafter_transport.link import SocketLink
from rafter_transport.ring_link import RingLink
from rafter_transport.ring_pair import make_ring_pair
from tests.support.garbage import uncollected
from tests.support.waiting import eventually
from tests.transport.support import (
    DialUser,
    Peer,
    RawServer,
    addresses,
    dial,
    every_kind_of_link,
    make_hello,
    run,
)


def links() -> int:
    return sum(type(each) in (SocketLink, RingLink) for each in gc.get_objects())


def test_lost_links_between_nodes_are_freed_at_both_ends() -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        with uncollected():
            async with Peer(make_hello(1), nodes) as one, Peer(make_hello(2), nodes) as two:
                await two.until_up(1)
                for _ in range(5):
                    await one.until_up(2)
                    one.send(2, 0, Channel.RAFT, {"a map": "makes a bad frame"})
                    await one.until_down(2)
                await one.until_up(2)
                assert links() == 4

    run("uvloop", main())


@every_kind_of_link
def test_a_lost_link_between_shards_is_freed(kind: str) -> None:
    async def main() -> None:
        ours, theirs = socket.socketpair() if kind == "socket" else make_ring_pair(0, 1 << 12)
        with uncollected():
            async with Peer(make_hello(1, 0, 2), addresses(1, shards=2), shard_ends={1: ours}):
                assert links() == 1
                theirs.close()
                await eventually(lambda: not links())

    run("uvloop", main())


@pytest.mark.parametrize("answer", [None, b"", b"\x15\x03\x01\x02\x02", b"\xff" * 8])
def test_a_failed_attempt_to_connect_leaves_no_cycles(answer: bytes | None) -> None:
    async def attempt(nodes: dict[int, tuple[str, int]]) -> None:
        with contextlib.suppress(*FAILURES):
            await dial(nodes, DialUser())
            pytest.fail("it has connected")

    async def main() -> None:
        nodes, server = addresses(1, 2), RawServer()
        await server.start(0 if answer is None else nodes[2][1])
        with uncollected():
            dialling = asyncio.ensure_future(attempt(nodes))
            if answer is not None:
                peer = await server.accepted.get()
                await peer.read()
                peer.writer.write(answer)
                await peer.close()
            await dialling
            await server.close()
            assert links() == 0
            assert gc.collect() == 0

    run("uvloop", main())
