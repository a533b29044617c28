"""Publishes the state of a shard's links to each node, for the metrics."""

from rafter_transport.exchanger import Exchanger
from rafterd.library.counters import PeerWord
from rafterd.library.shared import SharedState


def publish_peers(shared: SharedState, shard: int, exchanger: Exchanger) -> None:
    """Write the counters of the links to every node. Called about once a second."""
    for node, counters, state in exchanger.peers():
        words = shared.peer_words(shard, node)
        if words is None:
            continue  # shard 0 has not seen the node in the map yet
        words[PeerWord.FRAMES_SENT_TOTAL] = counters.frames_sent_total
        words[PeerWord.BYTES_SENT_TOTAL] = counters.bytes_sent_total
        words[PeerWord.FRAMES_RECEIVED_TOTAL] = counters.frames_received_total
        words[PeerWord.BYTES_RECEIVED_TOTAL] = counters.bytes_received_total
        words[PeerWord.REFUSED_TOTAL] = counters.refused_total
        words[PeerWord.LINKS_UP] = state.links_up
        words[PeerWord.PENDING_BYTES] = state.pending_bytes
        words[PeerWord.ROUND_TRIP_MICROSECONDS] = round((state.round_trip_seconds or 0) * 1e6)
