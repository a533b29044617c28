from pathlib import Path

from rafter_core import ReadMode
from rafterd.multiraft.host.component_configs import core_config, link_limits
from tests.daemon.shard_kit import make_config


def test_the_limits_of_links_are_the_operators(tmp_path: Path) -> None:
    config = make_config(tmp_path, peer__connections_max=7, peer__reconnect_seconds_max=0.5)
    limits = link_limits(config)
    limits.validate()
    assert (limits.connections_max, limits.reconnect_cap_seconds) == (7, 0.5)
    assert limits.frame_bytes_max == config.peer.frame_bytes_max
    assert limits.pending_bytes_max == config.peer.pending_bytes_max
    assert limits.node_bytes_max == config.peer.node_bytes_max
    assert limits.idle_seconds == config.peer.idle_seconds


def test_a_replica_starts_after_its_snapshot(tmp_path: Path) -> None:
    core = core_config(make_config(tmp_path, raft__election_timeout_ticks=20), 1, 41)
    core.validate()
    assert (core.node_id, core.applied, core.election_timeout_ticks) == (1, 41, 20)
    assert not core.forward_proposals, "routers know the leaders"


def test_reads_ask_a_quorum_unless_the_operator_trusts_the_clocks(tmp_path: Path) -> None:
    assert core_config(make_config(tmp_path), 1, 0).read_mode is ReadMode.SAFE
    core = core_config(make_config(tmp_path, raft__read_mode="lease"), 1, 0)
    core.validate()
    assert (core.read_mode, core.lease_ticks_max) == (ReadMode.LEASE, 5)
