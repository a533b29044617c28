"""Streams of events: for each reader, bounded, and with an end."""

from __future__ import annotations

import asyncio

from rafterd.library.api.events import QUEUED_MAX, EventsLost, Notices, PeerUp


def test_each_reader_gets_the_events_since_it_started() -> None:
    async def main() -> None:
        notices = Notices()
        first = notices.stream()
        notices.tell(PeerUp(1))
        second = notices.stream()
        notices.tell(PeerUp(2))
        notices.close()
        assert [event async for event in first] == [PeerUp(1), PeerUp(2)]
        assert [event async for event in second] == [PeerUp(2)]
        assert [event async for event in notices.stream()] == []

    asyncio.run(main())


def test_a_slow_reader_learns_how_many_events_it_missed() -> None:
    async def main() -> None:
        notices = Notices()
        stream = notices.stream()
        for number in range(QUEUED_MAX + 5):
            notices.tell(PeerUp(number))
        assert await anext(stream) == EventsLost(5)
        assert await anext(stream) == PeerUp(5)

    asyncio.run(main())
