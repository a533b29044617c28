"""A node that has lost its data must not bootstrap a new cluster while former peers connect."""

import pytest

from rafter_kv.server.front_end.acl.user import digest_of
from rafter_transport.handshake import Hello, Lane, validate_hello
from rafterd.cluster_map.layout import LayoutRecord
from rafterd.cluster_map.messages import Publication
from rafterd.config.loading import load_config
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.shard.former_peers import FormerPeers

HELLO = Hello(3, 6, load_config().config.cluster_id, 2, 7, 0, 1, "", 0)


def node(passwords: dict[bytes, bytes], last_node: int = 0) -> FormerPeers:
    lines = {
        name: b"user %b on %b +@all" % (name, b"#" + digest_of(word) if word else b"nopass")
        for name, word in passwords.items()
    }
    known = Publication(1, [], layout=LayoutRecord(last_node=last_node))
    return FormerPeers(load_config().config, SharedState(1, 1), lambda: known, lambda: lines)


def is_reported(founder: FormerPeers, hello: Hello) -> bool:
    validate_hello(hello)
    founder.refused(hello)
    return founder._shared.get(0, Counter.FORMER_PEER) == hello.node_id


def call_of(peer: FormerPeers) -> Hello:
    return HELLO._replace(lane=Lane.PROBE, client_host=peer.next_proofs())


@pytest.mark.parametrize(
    ("caller", "last_node", "reported"),
    [({}, 0, 1), ({"cluster.groups": "8"}, 0, 1), ({"cluster.name": "other"}, 0, 0), ({}, 2, 0)],
)
def test_only_a_caller_of_the_same_cluster_that_never_grew_is_a_former_peer(
    caller: dict[str, str], last_node: int, reported: int
) -> None:
    hello = HELLO._replace(cluster_id=load_config(overrides=caller).config.cluster_id)
    assert is_reported(node({b"default": b""}, last_node), hello) == reported


def test_a_founder_with_a_password_needs_proof_of_it() -> None:
    founder = node({b"default": b"secret"})
    assert not is_reported(founder, HELLO)
    assert not is_reported(founder, call_of(node({b"default": b"wrong"})))
    assert is_reported(founder, call_of(node({b"default": b"secret"})))


def test_peers_can_stop_a_founder_that_any_of_their_clients_could_use() -> None:
    assert is_reported(node({b"default": b"old", b"app": b""}), HELLO)
    founder = node({b"default": b"old", b"19": b"19"})
    peer = node({b"default": b"new"} | {b"%d" % each: b"%d" % each for each in range(20)})
    assert [is_reported(founder, call_of(peer)) for _ in range(2)] == [False, True]
