"""What becomes of open links when the exchanger closes."""

import pytest

from rafter_transport import (
    Channel,
)
from rafter_transport.handshake import (
    encode_accepted,
)
from tests.transport.support import (
    QUICK,
    Peer,
    RawServer,
    addresses,
    every_loop,
    make_hello,
    run,
)


@pytest.mark.slow
@every_loop
def test_close_sends_posted_items_and_runs_no_callback(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        async with Peer(make_hello(2), nodes) as second:
            first = Peer(make_hello(1), nodes)
            await first.start()
            await first.until_up(2)
            await second.until_up(1)
            item = bytes(8 << 20)
            assert first.exchanger.post(2, 0, Channel.REQUEST, item)
            states = list(first.recorder.states)
            await first.exchanger.close()
            await first.exchanger.close()
            assert first.recorder.states == states
            assert not first.exchanger.is_up(2, 0)
            assert not first.exchanger.post(2, 0, Channel.RAFT, b"x")
            await second.recorder.until(lambda: second.recorder.of(Channel.REQUEST) == [item])

    run(loop_kind, main())


@every_loop
def test_close_is_bounded_when_the_peer_does_not_read(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        limits = QUICK._replace(close_seconds=0.05)
        server = RawServer()
        await server.start(nodes[2][1])
        first = Peer(make_hello(1), nodes, limits=limits)
        await first.start()
        peer = await server.accepted.get()
        await peer.read()
        peer.write(encode_accepted(make_hello(2)))
        await first.until_up(2)
        peer.writer.transport.pause_reading()  # type: ignore[attr-defined]  # a stream's transport reads
        first.send(2, 0, Channel.REQUEST, *[bytes(8 << 20)] * 4)
        assert first.exchanger.pending_bytes(2, 0) > 0
        await first.exchanger.close()
        await server.close()

    run(loop_kind, main())
