"""Strings of megabytes cross a link in pieces, and arrive as any other part of an item."""

import asyncio
import random
from functools import partial
from typing import Any

import pytest

from rafter_core.long_bytes import STRING_CHUNK_BYTES, LongBytes
from rafter_transport import Channel, Counters
from rafter_transport.counters import PeerCounters
from rafter_transport.framing import Budget
from rafter_transport.handshake import encode_hello
from rafter_transport.long_strings import (
    PIECES,
    WHOLE_BYTES_MAX,
    ArrivingStrings,
    frames_ahead,
    without_long_strings,
)
from rafter_transport.outbox import Outbox
from rafter_transport.payload import PayloadError, pack_item, unpack_payload
from tests.support.waiting import eventually
from tests.transport.support import (
    QUICK,
    Peer,
    RawPeer,
    RecordingLink,
    addresses,
    every_loop,
    make_hello,
    run,
)

LONG = random.Random(1).randbytes(WHOLE_BYTES_MAX + 1)
OTHER = LONG[::-1] + b"more"
PIECES_OF_LONG = len(LONG) // STRING_CHUNK_BYTES + 1


@every_loop
def test_items_arrive_whole_and_in_order(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        async with (
            Peer(make_hello(1), nodes) as first,
            Peer(make_hello(2), nodes) as second,
        ):
            await first.until_up(2)
            in_pieces = LongBytes([OTHER[:9], OTHER[9:]])
            first.send(2, 0, Channel.REPLY, 1, [2, [LONG, b"x"], in_pieces], 3, LONG, 4)
            await second.recorder.until(lambda: len(second.recorder.of(Channel.REPLY)) == 5)
            assert second.recorder.of(Channel.REPLY) == [1, [2, [LONG, b"x"], OTHER], 3, LONG, 4]
            frames = second.exchanger.counters.frames_received_total
            assert frames > 3 * PIECES_OF_LONG
            await eventually(lambda: not first.exchanger.has_pending(2, 0))
            first.send(2, 0, Channel.REPLY, 5)
            await second.recorder.until(lambda: len(second.recorder.of(Channel.REPLY)) == 6)

    run(loop_kind, main())


@every_loop
def test_pieces_leave_one_in_a_turn_and_not_while_the_link_is_full(loop_kind: str) -> None:
    async def main() -> None:
        link, strings = RecordingLink(), list[LongBytes]()
        outbox = Outbox(link, 1 << 24, Counters(), PeerCounters())
        packed = pack_item(without_long_strings([LONG], strings))
        outbox.add_long(Channel.REPLY, packed, strings, asyncio.get_running_loop())
        outbox.flush()
        assert outbox.pending_bytes > len(LONG)
        for count in range(3):
            assert len(link.sent) == count
            await asyncio.sleep(0)
        link.pending_bytes = STRING_CHUNK_BYTES + 1
        for _ in range(10):
            await asyncio.sleep(0)
        assert len(link.sent) == 3
        link.pending_bytes = 0
        await eventually(lambda: not outbox.pending_bytes)
        assert len(link.sent) == PIECES_OF_LONG + 1

    run(loop_kind, main())


@every_loop
def test_other_channels_do_not_wait_behind_pieces(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        async with Peer(make_hello(1), nodes) as first, Peer(make_hello(2), nodes) as second:
            await first.until_up(2)
            first.send(2, 0, Channel.REPLY, LONG, 1)
            await eventually(lambda: first.exchanger.counters.frames_sent_total > 0)
            first.send(2, 0, Channel.RAFT, 2)
            await second.recorder.until(lambda: len(second.recorder.items) == 3)
            assert [items for *_, items in second.recorder.items] == [[2], [LONG], [1]]

    run(loop_kind, main())


@every_loop
def test_an_exchanger_that_closes_sends_its_pieces_first(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        async with Peer(make_hello(2), nodes) as second:
            async with Peer(make_hello(1), nodes) as first:
                await first.until_up(2)
                first.send(2, 0, Channel.REPLY, LONG)
            await second.recorder.until(lambda: second.recorder.of(Channel.REPLY) == [LONG])

    run(loop_kind, main())


@every_loop
def test_strings_count_for_the_limit_of_a_frame(loop_kind: str) -> None:
    async def main() -> None:
        nodes, limits = addresses(1, 2), QUICK._replace(frame_bytes_max=2 * len(LONG))
        async with Peer(make_hello(1), nodes, limits=limits) as first, Peer(make_hello(2), nodes):
            await first.until_up(2)
            assert not first.exchanger.post(2, 0, Channel.REPLY, [LONG, LONG])
            assert first.exchanger.counters.items_oversized_total == 1

    run(loop_kind, main())


@every_loop
def test_the_room_of_an_unfinished_string_is_free_when_its_link_is_lost(loop_kind: str) -> None:
    async def main() -> None:
        size = len(LONG) + STRING_CHUNK_BYTES + 1000
        limits = QUICK._replace(frame_bytes_max=size, pending_bytes_max=size, node_bytes_max=size)
        async with Peer(make_hello(1), addresses(1, 2), limits=limits) as peer:
            counters = peer.exchanger.counters

            def has_frames(count: int) -> bool:
                return counters.frames_received_total == count

            for count in (1, 2):
                raw = await RawPeer.dial(peer.port)
                raw.write(encode_hello(make_hello(2)))
                await raw.read()
                raw.write(next(frames_ahead([LongBytes([LONG])])))
                await eventually(partial(has_frames, count))
                await raw.close()
                await eventually(lambda: not peer.exchanger.heard_seconds(2, 0))
            assert counters.bad_frames_total == 0

    run(loop_kind, main())


@pytest.mark.parametrize(
    ("items", "message"),
    [
        ([7], "an array of a length and bytes"),
        ([[len(LONG), "text"]], "an array of a length and bytes"),
        ([[9, b"short"]], "a string of 9 bytes"),
        ([[3 * len(LONG), b""]], "with space for"),
        ([[len(LONG), LONG]] * 3, "with space for 0"),
        ([[len(LONG), b"x"], [len(LONG), LONG]], "beyond the end"),
    ],
    ids=range(6),
)
def test_invalid_or_oversized_chunks_are_refused(items: list[Any], message: str) -> None:
    for bytes_max, budget in ((2 * len(LONG), Budget(1 << 30)), (1 << 30, Budget(2 * len(LONG)))):
        arriving = ArrivingStrings(bytes_max, budget)
        with pytest.raises(PayloadError, match=message):
            arriving.take_chunks(items)
        arriving.clear()
        assert budget.held_bytes == 0


def test_a_placeholder_without_a_complete_string_is_refused() -> None:
    arriving, strings = ArrivingStrings(1 << 30, Budget(1 << 30)), list[LongBytes]()
    frame = pack_item([[int(Channel.REPLY), [without_long_strings(LONG, strings)]]])
    [(channel, items)] = unpack_payload(next(frames_ahead(strings)))
    assert channel == PIECES
    arriving.take_chunks(items)
    with pytest.raises(PayloadError, match="stands for no string"):
        unpack_payload(frame, arriving.fill_place)


@every_loop
def test_large_replies_do_not_pile_up_in_the_link(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        replies = [LONG[start : start + STRING_CHUNK_BYTES] for start in range(10)]
        async with Peer(make_hello(1), nodes) as first, Peer(make_hello(2), nodes) as second:
            await first.until_up(2)
            first.send(2, 0, Channel.REPLY, *replies, 1)
            assert first.exchanger.counters.bytes_sent_total < 2 * STRING_CHUNK_BYTES
            await second.recorder.until(lambda: len(second.recorder.of(Channel.REPLY)) == 11)
            assert second.recorder.of(Channel.REPLY) == [*replies, 1]

    run(loop_kind, main())


def test_a_string_without_memory_closes_the_link_instead_of_ending_the_process() -> None:
    budget = Budget(1 << 62)
    with pytest.raises(PayloadError, match="no memory"):
        ArrivingStrings(1 << 62, budget).take_chunks([[1 << 60, b"first"]])
    assert budget.held_bytes == 0
