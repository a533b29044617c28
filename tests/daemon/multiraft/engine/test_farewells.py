"""Messages that wake the followers of a leader that went out of service."""

from __future__ import annotations

import pytest

from rafter_core import Message, MessageKind
from rafterd.multiraft.engine.raft_sender import Farewells, RaftSender
from tests.daemon.engine_bench import RecordingPost, ShardsOfNodes


def unexpected(group: int, message: Message) -> None:
    raise AssertionError("a farewell has no snapshot")


class Bench:
    """The farewell of group 1 to node 2, and what is sent of it."""

    def __init__(self) -> None:
        self.links = RecordingPost([])
        self.sender = RaftSender(self.links, ShardsOfNodes(), unexpected)
        self.farewells = Farewells()
        message = Message(kind=MessageKind.HEARTBEAT_RESPONSE, to=2, sender=1, term=3)
        self.farewells.add(1, [message])

    def sent(self) -> int:
        self.links.sent.clear()
        has_sent = self.farewells.send(self.sender)
        self.sender.flush()
        assert has_sent == bool(self.links.sent)
        return len(self.links.sent)


def test_a_farewell_is_sent_again_until_a_follower_shows_that_it_is_awake() -> None:
    bench = Bench()
    assert [bench.sent(), bench.sent()] == [1, 1]
    bench.farewells.receive(1, MessageKind.PRE_VOTE)
    assert bench.sent() == 0


@pytest.mark.parametrize(
    ("group", "kind"), [(2, MessageKind.PRE_VOTE), (1, MessageKind.APPEND_RESPONSE)]
)
def test_unrelated_messages_do_not_stop_a_farewell(group: int, kind: MessageKind) -> None:
    bench = Bench()
    bench.farewells.receive(group, kind)
    assert bench.sent() == 1
