"""Publishes the state of a shard's links to each node, for the metrics."""

from rafter_transport.exchanger import Exchanger
from rafterd.counters import PeerCounter
from rafterd.multiraft.shared import SharedState


def publish_peers(shared: SharedState, shard: int, exchanger: Exchanger) -> None:
    """Write the counters of the links to every node. Called about once a second."""
    for node, counters, state in exchanger.peers():
        words = shared.peer_words(shard, node)
        if words is None:
            continue  # shard 0 has not seen the node in the map yet
        words[PeerCounter.FRAMES_SENT_TOTAL] = counters.frames_sent_total
        words[PeerCounter.BYTES_SENT_TOTAL] = counters.bytes_sent_total
        words[PeerCounter.FRAMES_RECEIVED_TOTAL] = counters.frames_received_total
        words[PeerCounter.BYTES_RECEIVED_TOTAL] = counters.bytes_received_total
        words[PeerCounter.REFUSED_TOTAL] = counters.refused_total
        words[PeerCounter.LINKS_UP] = state.links_up
        words[PeerCounter.PENDING_BYTES] = state.pending_bytes
        words[PeerCounter.ROUND_TRIP_MICROSECONDS] = round((state.round_trip_seconds or 0) * 1e6)
