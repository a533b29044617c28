"""The exchanger between real processes' ends: sockets on loopback, all loops."""

import asyncio

import pytest

from rafter_transport import (
    Channel,
    Exchanger,
    Limits,
    Registry,
)
from rafter_transport.handshake import (
    HandshakeError,
    Hello,
    Lane,
    decode_answer,
    encode_accepted,
    encode_hello,
)
from rafter_transport.link import SocketLink
from tests.support.waiting import eventually
from tests.transport.support import (
    QUICK,
    Peer,
    RawPeer,
    RawServer,
    Recorder,
    addresses,
    every_loop,
    make_hello,
    run,
)


@every_loop
def test_a_pulse_shows_that_its_sender_lives_and_is_nobodys_item(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        async with Peer(make_hello(1), nodes) as first:
            assert first.exchanger.heard_seconds(2, 0) == 0.0
            async with Peer(make_hello(2), nodes) as second:
                await first.until_up(2)
                await second.until_up(1)
                # Nothing else comes: the ends' own pulses leave a second after the handshake.
                before = second.exchanger.heard_seconds(1, 0)
                assert 0.0 < before <= asyncio.get_running_loop().time()

                def is_heard() -> bool:
                    # The first may come within one tick of uvloop's clock, a millisecond.
                    first.exchanger.pulse(2, 0)
                    return second.exchanger.heard_seconds(1, 0) > before

                await eventually(is_heard)
                assert second.recorder.items == []
                assert second.exchanger.counters.frames_received_total == 0
            await eventually(lambda: first.exchanger.heard_seconds(2, 0) == 0.0)

    run(loop_kind, main())


@every_loop
def test_items_reach_the_handler_of_their_channel_in_order(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        async with Peer(make_hello(1), nodes) as first, Peer(make_hello(2), nodes) as second:
            await first.until_up(2)
            await second.until_up(1)
            post = first.exchanger.post
            assert post(2, 0, Channel.RAFT, [1, b"a", None, True, 1.5, "text", [[]]])
            assert post(2, 0, Channel.REQUEST, "request")
            assert post(2, 0, Channel.RAFT, 2)
            assert first.exchanger.pending_bytes(2, 0) > 0
            first.exchanger.flush()
            assert first.exchanger.counters.frames_sent_total == 1
            second.send(1, 0, Channel.REPLY, b"reply")
            await second.recorder.until(lambda: len(second.recorder.items) == 2)
            await first.recorder.until(lambda: len(first.recorder.items) == 1)
            assert second.recorder.items == [
                (Channel.RAFT, 1, 0, [[1, b"a", None, True, 1.5, "text", [[]]], 2]),
                (Channel.REQUEST, 1, 0, ["request"]),
            ]
            assert first.recorder.items == [(Channel.REPLY, 2, 0, [b"reply"])]
            received = second.exchanger.counters
            assert received.frames_received_total == 1
            assert received.bytes_received_total == first.exchanger.counters.bytes_sent_total

    run(loop_kind, main())


@every_loop
def test_posts_above_the_frame_limit_are_split_and_stay_in_order(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        limits = QUICK._replace(frame_bytes_max=4096, pending_bytes_max=1 << 20)
        async with (
            Peer(make_hello(1), nodes, limits=limits) as first,
            Peer(make_hello(2), nodes, limits=limits) as second,
        ):
            await first.until_up(2)
            items = [bytes([number]) * 1000 for number in range(20)]
            first.send(2, 0, Channel.REQUEST, *items)
            assert first.exchanger.counters.frames_sent_total == 5
            await second.recorder.until(lambda: second.recorder.of(Channel.REQUEST) == items)

    run(loop_kind, main())


@every_loop
def test_an_item_is_refused_from_one_byte_above_the_frame_limit(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        limits = QUICK._replace(frame_bytes_max=4096, pending_bytes_max=8192)
        async with (
            Peer(make_hello(1), nodes, limits=limits) as first,
            Peer(make_hello(2), nodes, limits=limits) as second,
        ):
            await first.until_up(2)
            # Eight bytes of arrays and channel, three of the item's own header.
            largest = 4096 - 8 - 3
            assert not first.exchanger.post(2, 0, Channel.REQUEST, bytes(largest + 1))
            assert first.exchanger.counters.items_oversized_total == 1
            sizes = [largest - 1, largest]
            first.send(2, 0, Channel.REQUEST, *(bytes(size) for size in sizes))
            await second.recorder.until(lambda: len(second.recorder.of(Channel.REQUEST)) == 2)
            assert [len(item) for item in second.recorder.of(Channel.REQUEST)] == sizes

    run(loop_kind, main())


@every_loop
def test_a_peer_that_stops_reading_costs_no_more_than_the_pending_limit(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        limits = QUICK._replace(frame_bytes_max=65536, pending_bytes_max=1 << 20)
        server = RawServer()
        await server.start(nodes[2][1])
        async with Peer(make_hello(1), nodes, limits=limits) as first:
            peer = await server.accepted.get()
            await peer.read()
            peer.write(encode_accepted(make_hello(2)))
            await first.until_up(2)
            peer.writer.transport.pause_reading()  # type: ignore[attr-defined]  # a stream's transport reads
            item = bytes(10000)
            exchanger = first.exchanger
            posted = 0
            while exchanger.post(2, 0, Channel.RAFT, item):
                exchanger.flush()
                posted += 1
                assert exchanger.pending_bytes(2, 0) <= limits.pending_bytes_max + 1000
                # Whatever the kernel takes, it takes in these turns of the loop.
                await asyncio.sleep(0)
            assert exchanger.counters.raft_dropped_total == 1
            assert exchanger.pending_bytes(2, 0) > limits.pending_bytes_max - 2 * len(item)
            assert first.recorder.states == [(2, 0, True)], "full is not down"
            peer.writer.transport.resume_reading()  # type: ignore[attr-defined]  # as above
            for _ in range(posted):
                await peer.read()
            # Everything that was taken has arrived, and there is room again.
            first.send(2, 0, Channel.RAFT, item)
            await peer.read()
            await first.exchanger.close()
        await server.close()

    run(loop_kind, main())


@every_loop
def test_the_pending_limit_holds_at_its_edge(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        limits = QUICK._replace(frame_bytes_max=4096, pending_bytes_max=8192)
        async with (
            Peer(make_hello(1), nodes, limits=limits) as first,
            Peer(make_hello(2), nodes, limits=limits),
        ):
            await first.until_up(2)
            item = bytes(2048 - 3)  # 2048 packed
            assert all(first.exchanger.post(2, 0, Channel.REQUEST, item) for _ in range(3))
            assert not first.exchanger.post(2, 0, Channel.REQUEST, bytes(2049 - 3))
            assert first.exchanger.post(2, 0, Channel.REQUEST, bytes(2047 - 3))
            assert first.exchanger.pending_bytes(2, 0) == 8191
            assert first.exchanger.post(2, 0, Channel.REQUEST, 1)
            assert first.exchanger.pending_bytes(2, 0) == 8192
            assert not first.exchanger.post(2, 0, Channel.REQUEST, 1)
            assert first.exchanger.counters.posts_refused_total == 2

    run(loop_kind, main())


@every_loop
def test_joined_parts_leave_in_as_few_items_as_frames_allow(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        limits = QUICK._replace(frame_bytes_max=4096)
        async with (
            Peer(make_hello(1), nodes, limits=limits) as first,
            Peer(make_hello(2), nodes, limits=limits) as second,
        ):
            await first.until_up(2)
            exchanger = first.exchanger
            small = [b"%d" % number for number in range(100)]
            large = [number.to_bytes(1) * 1500 for number in range(8)]
            assert exchanger.post_joined(2, 0, Channel.RAFT, small, list)
            assert exchanger.post_joined(2, 0, Channel.RAFT, large, list)
            exchanger.flush()
            await second.recorder.until(lambda: len(second.recorder.of(Channel.RAFT)) == 5)
            # Two parts of 1500 bytes fit a frame, and four do not.
            pairs = [large[begin : begin + 2] for begin in (0, 2, 4, 6)]
            assert second.recorder.of(Channel.RAFT) == [small, *pairs]
            assert exchanger.counters.raft_dropped_total == 0
            assert exchanger.counters.items_oversized_total == 0

    run(loop_kind, main())


@every_loop
def test_of_joined_parts_only_those_that_fit_no_frame_are_refused(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        limits = QUICK._replace(frame_bytes_max=4096, pending_bytes_max=8192)
        async with (
            Peer(make_hello(1), nodes, limits=limits) as first,
            Peer(make_hello(2), nodes, limits=limits) as second,
        ):
            await first.until_up(2)
            exchanger = first.exchanger
            parts = [b"one", bytes(5000), b"three", b"four", b"five"]
            assert not exchanger.post_joined(2, 0, Channel.RAFT, parts, list)
            exchanger.flush()
            await second.recorder.until(lambda: len(second.recorder.of(Channel.RAFT)) == 2)
            assert second.recorder.of(Channel.RAFT) == [[b"one"], [b"three", b"four", b"five"]]
            assert exchanger.counters.raft_dropped_total == 1
            assert exchanger.counters.items_oversized_total == 1

    run(loop_kind, main())


@every_loop
def test_refused_parts_are_counted_one_by_one(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        limits = QUICK._replace(frame_bytes_max=4096, pending_bytes_max=4096)
        async with Peer(make_hello(1), nodes, limits=limits) as first:
            exchanger = first.exchanger
            parts = [b"a", b"b", b"c"]
            assert not exchanger.post_joined(2, 0, Channel.RAFT, parts, list), "the link is down"
            assert exchanger.counters.raft_dropped_total == 3
            async with Peer(make_hello(2), nodes, limits=limits):
                await first.until_up(2)
                assert exchanger.post(2, 0, Channel.RAFT, bytes(4000))
                large = [bytes(50)] * 3
                assert not exchanger.post_joined(2, 0, Channel.RAFT, large, list), "it is full"
                assert exchanger.counters.raft_dropped_total == 6
                assert exchanger.post_joined(2, 0, Channel.RAFT, parts, list)

    run(loop_kind, main())


@every_loop
def test_a_lane_is_served_on_the_same_port_beside_the_links(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        opened: list[Hello] = []
        first = Peer(make_hello(1), nodes)

        def open_lane(link: SocketLink, hello: Hello) -> LaneHandler:
            opened.append(hello)
            return LaneHandler(link)

        first.exchanger.serve_lane(Lane.EXPRESS, open_lane)
        async with first, Peer(make_hello(2), nodes) as second:
            await first.until_up(2)
            hello = make_hello(2, lane=Lane.EXPRESS)
            raw = await RawPeer.dial(first.port)
            raw.write(encode_hello(hello))
            assert decode_answer(await raw.read()).node_id == 1
            assert [each.lane for each in opened] == [Lane.EXPRESS]
            raw.write(b"over the lane")
            assert await raw.read() == b"over the lane"
            # The links are as they were: a lane is none of them.
            second.send(1, 0, Channel.RAFT, 1)
            await first.recorder.until(lambda: first.recorder.of(Channel.RAFT) == [1])
            await raw.close()

    run(loop_kind, main())


class LaneHandler:
    """Sends back what comes."""

    frame_bytes_max = 1000

    def __init__(self, link: SocketLink) -> None:
        self.link = link

    def received(self, payload: bytes) -> None:
        self.link.send(payload)

    def lost(self, link: SocketLink) -> None:
        assert link is self.link


def test_impossible_settings_are_refused_before_anything_is_opened() -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        with pytest.raises(HandshakeError, match="shard = 2: must be from 0 to 1"):
            Peer(make_hello(1, 2, 2), nodes)
        with pytest.raises(ValueError, match="hello of node 3, registry of 2"):
            Exchanger(
                hello=make_hello(3),
                registry=Registry(2, nodes),
                limits=Limits(),
                handlers={},
                on_link_state=Recorder().link_state,
                loop=asyncio.get_running_loop(),
            )
        with pytest.raises(ValueError, match="pending_bytes_max"):
            Peer(make_hello(1), nodes, limits=Limits(pending_bytes_max=1))
        async with Peer(make_hello(1), nodes) as first:
            with pytest.raises(ValueError, match="does not post to itself"):
                first.exchanger.post(1, 0, Channel.RAFT, b"x")
            other = Peer(make_hello(2), nodes)
            with pytest.raises(OSError, match=r"cannot listen for peers on 127\.0\.0\.1"):
                await other.start(first.port)
            await other.exchanger.close()

    run("asyncio", main())
