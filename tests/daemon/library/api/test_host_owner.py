"""What a program hears of its groups, and which node leads each."""

from __future__ import annotations

import asyncio

import pytest

from rafterd.library.api.events import Notices, PeerDown, PeerUp
from rafterd.library.api.host_owner import LibraryOwner
from rafterd.library.host.events import GroupStopped, LeaderChanged


def test_leaders_are_spread_over_the_voters() -> None:
    owner = LibraryOwner(Notices(), lambda group: (2, 5, 7) if group < 7 else ())
    assert [owner.preferred_leader(group) for group in range(1, 8)] == [5, 7, 2, 5, 7, 2, 0]


def test_readers_of_events_hear_of_groups_and_peers(caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        notices = Notices()
        events = notices.stream()
        owner = LibraryOwner(notices, lambda _: ())
        owner.link_changed(2, 0, True)
        owner.tell(LeaderChanged(1, 2, 3))
        owner.tell(GroupStopped(1, "it raised an error"))
        owner.link_changed(2, 0, False)
        notices.close()
        assert [event async for event in events] == [
            PeerUp(2),
            LeaderChanged(1, 2, 3),
            GroupStopped(1, "it raised an error"),
            PeerDown(2),
        ]

    asyncio.run(main())
    assert caplog.messages == ['group out of service group=1 error="it raised an error"']
