"""Dialling a lane against peers that answer wrongly or late."""

import asyncio

import pytest

from rafter_transport import HandshakeError, HandshakeRefusedError
from rafter_transport.handshake import Lane, decode_hello, encode_accepted, encode_hello
from tests.transport.express_support import Station, two_nodes
from tests.transport.support import (
    QUICK,
    DialUser,
    RawServer,
    dial,
    every_loop,
    make_hello,
    run,
)


@every_loop
def test_a_lane_carries_frames_both_ways_and_reports_its_loss_once(loop_kind: str) -> None:
    async def main() -> None:
        nodes = two_nodes()
        server = RawServer()
        await server.start(nodes[2][1])
        user = DialUser()
        dialling = asyncio.ensure_future(dial(nodes, user))
        peer = await server.accepted.get()
        hello = decode_hello(await peer.read())
        assert hello.lane == Lane.EXPRESS
        peer.write(encode_accepted(make_hello(2)))
        link = await dialling
        link.send(b"there")
        assert await peer.read() == b"there"
        peer.write(b"x" * 9000)
        await user.changed.wait()
        assert user.frames == [b"x" * 9000]
        user.changed.clear()
        await peer.close()
        await user.changed.wait()
        assert user.losses == [link]
        await server.close()

    run(loop_kind, main())


@every_loop
@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (encode_accepted(make_hello(3)), "but node 3 shard 0 answers"),
        (encode_accepted(make_hello(2, cluster_id=5)), "other cluster"),
        (encode_hello(make_hello(2)), "not answered by an answer"),
    ],
)
def test_a_wrong_answer_leaves_no_connection(loop_kind: str, answer: bytes, reason: str) -> None:
    async def main() -> None:
        nodes = two_nodes()
        server = RawServer()
        await server.start(nodes[2][1])
        user = DialUser()
        dialling = asyncio.ensure_future(dial(nodes, user))
        peer = await server.accepted.get()
        peer.write(answer)
        with pytest.raises(HandshakeError, match=reason):
            await dialling
        await peer.until_closed()
        assert user.losses == []
        await server.close()

    run(loop_kind, main())


@every_loop
def test_a_peer_that_is_silent_or_absent_is_given_up(loop_kind: str) -> None:
    async def main() -> None:
        nodes = two_nodes()
        with pytest.raises(ConnectionRefusedError):
            await dial(nodes, DialUser())
        server = RawServer()
        await server.start(nodes[2][1])
        with pytest.raises(TimeoutError, match="did not answer the handshake in time"):
            await dial(nodes, DialUser(), QUICK._replace(handshake_seconds=0.05))
        await server.close()

    run(loop_kind, main())


@every_loop
def test_a_lane_that_nobody_serves_is_refused_and_others_are_not_counted_as_handshaking(
    loop_kind: str,
) -> None:
    async def main() -> None:
        nodes = two_nodes()
        limits = QUICK._replace(handshaking_max=1)
        async with Station(2, nodes, link_limits=limits) as station:
            links = [await dial(nodes, DialUser()) for _ in range(3)]
            assert station.listener.connection_count == 3, "a peer may have several"
            station.listener.lanes.clear()
            with pytest.raises(HandshakeRefusedError, match="lane 1 is not served here") as caught:
                await dial(nodes, DialUser())
            assert caught.value.code == "lane"
            for link in links:
                link.abort()
                await link.lost

    run(loop_kind, main())
