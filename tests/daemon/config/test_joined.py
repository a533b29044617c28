"""The stored settings of a node that has joined."""

from pathlib import Path

import msgspec
import pytest

from rafterd.config.joined import JOINED_FILE, Joined
from rafterd.config.loading import ConfigError, load_config
from tests.daemon.supervised_node import TOKEN


def test_the_stored_identity_wins_and_stored_addresses_give_way(tmp_path: Path) -> None:
    defaults = {"peer.listen": "127.0.0.1:4000", "client.listen": "127.0.0.1:5000"}
    (tmp_path / JOINED_FILE).write_bytes(msgspec.json.encode(Joined(TOKEN, ["1@h:1"], defaults)))
    flags = {"node.data_dir": str(tmp_path), "node.id": "1", "client.listen": "127.0.0.1:6000"}
    config = load_config(overrides=flags).config
    assert (config.node.id, config.cluster_id) == (4, 99)
    assert (config.peer.port, config.client.port) == (4000, 6000)


def test_a_damaged_file_does_not_bootstrap_a_cluster(tmp_path: Path) -> None:
    (tmp_path / JOINED_FILE).write_text("{")
    with pytest.raises(ConfigError, match=JOINED_FILE):
        load_config(overrides={"node.data_dir": str(tmp_path)})
