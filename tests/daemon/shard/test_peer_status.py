"""Tests of rafterd.shard.peer_status."""

from rafter_transport import Channel
from rafterd.counters import PeerCounter
from rafterd.multiraft.shared import SharedState
from rafterd.shard.peer_status import publish_peers
from tests.transport.support import Peer, addresses, make_hello, run


def test_peer_counters_match_the_exchanger() -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        shared = SharedState(1, 1, (1, 2))
        async with Peer(make_hello(1), nodes) as first, Peer(make_hello(2), nodes) as second:
            await first.until_up(2)
            first.send(2, 0, Channel.REQUEST, b"x" * 500)
            await second.recorder.until(lambda: bool(second.recorder.of(Channel.REQUEST)))
            publish_peers(shared, 0, first.exchanger)
            # A node that the words do not foresee is left out.
            publish_peers(SharedState(1, 1), 0, first.exchanger)
        words = shared.peer_words(0, 2)
        assert words is not None
        assert words[PeerCounter.FRAMES_SENT_TOTAL] == words[PeerCounter.LINKS_UP] == 1
        assert words[PeerCounter.BYTES_SENT_TOTAL] > 500
        assert words[PeerCounter.ROUND_TRIP_MICROSECONDS] > 0

    run("uvloop", main())
