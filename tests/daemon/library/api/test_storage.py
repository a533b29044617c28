"""The data directory of a library's node."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_storage.errors import LockedError, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafterd.library.api.config import NodeConfig
from rafterd.library.api.storage import open_storage
from rafterd.supervisor.node_identity import identity_from_config

PEERS = {1: "127.0.0.1:5001", 2: "127.0.0.1:5002"}


def test_a_node_is_the_same_as_long_as_its_directory_and_alone_in_it(tmp_path: Path) -> None:
    config = NodeConfig(node_id=1, peers=PEERS, data=tmp_path / "data").host_config()
    first = open_storage(config, REAL_FILE_SYSTEM)
    with pytest.raises(LockedError):
        open_storage(config, REAL_FILE_SYSTEM)
    first.close()
    again = open_storage(config, REAL_FILE_SYSTEM)
    assert again.identity == first.identity
    again.close()


def test_a_directory_belongs_to_one_node_and_one_cluster(tmp_path: Path) -> None:
    data = tmp_path / "data"
    config = NodeConfig(node_id=1, peers=PEERS, data=data)
    opened = open_storage(config.host_config(), REAL_FILE_SYSTEM)
    opened.close()
    for other in (
        NodeConfig(node_id=2, peers=PEERS, data=data),
        NodeConfig(node_id=1, peers=PEERS, data=data, cluster="other"),
    ):
        with pytest.raises(StorageError):
            open_storage(other.host_config(), REAL_FILE_SYSTEM)
    server = config.as_server()
    of_a_server = identity_from_config(server).cluster_id
    assert opened.identity.cluster_id != of_a_server, "a server does not take it for its own"
