"""The replication of a cluster that grows."""

from pathlib import Path

import pytest

from rafterd.cluster_map.layout import LayoutRecord, SetReplication
from rafterd.cluster_map.messages import ChangeRequest, Publication
from rafterd.cluster_map.places import Places
from rafterd.cluster_map.records import NodeRecord
from rafterd.config.joining import NEW_CLUSTER_FILE
from rafterd.config.loading import load_config
from rafterd.multiraft.shared import SharedState
from rafterd.shard.growth import GrowthWatch, client_delay_seconds

WILDCARD = {"peer.listen": "0.0.0.0:17379", "peer.insecure": "true"}


@pytest.mark.parametrize(
    ("settings", "chosen", "is_raised"),
    [({}, 0, True), ({"cluster.replication": "1"}, 0, False), ({}, 1, False)],
)
def test_replication_rises_at_three_nodes_unless_it_was_set(
    settings: dict[str, str], chosen: int, is_raised: bool
) -> None:
    config = load_config(overrides=settings).config
    nodes = [NodeRecord(node, node, "h", node) for node in (1, 2, 3)]
    known = Publication(1, nodes, layout=LayoutRecord(chosen, 3))
    sent: list[ChangeRequest] = []
    watch = GrowthWatch(config, SharedState(1, 1), Places(config), lambda: known, sent.append)
    watch.housekeep({1, 2})
    assert not sent
    watch.housekeep({1, 2, 3})
    assert sent == [ChangeRequest(0, SetReplication(3))] * is_raised


def test_only_a_new_cluster_that_other_machines_reach_waits_for_calls(tmp_path: Path) -> None:
    local = {"node.data_dir": str(tmp_path)}
    config = load_config(overrides=local | WILDCARD).config
    assert not client_delay_seconds(config)
    (tmp_path / NEW_CLUSTER_FILE).touch()
    assert client_delay_seconds(config)
    assert not client_delay_seconds(load_config(overrides=local).config)


def test_a_first_node_never_advertises_a_wildcard() -> None:
    assert not load_config(overrides=WILDCARD).config.peer_address.is_wildcard
    named = load_config(overrides=WILDCARD | {"client.announce_host": "one"}).config
    assert named.peer_address == named.nodes[1] == ("one", 17379)
