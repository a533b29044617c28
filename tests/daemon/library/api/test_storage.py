"""The data directory of a library's node."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_storage.errors import LockedError, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafterd.config.schema import ClusterSection, Config, NodeSection
from rafterd.library.api.config import NodeConfig
from rafterd.library.api.storage import open_storage
from rafterd.library.catalog.records import Catalog, GroupIdentity, GroupRecord, Trust
from rafterd.supervisor.node_identity import identity_from_config

PEERS = {1: "127.0.0.1:5001", 2: "127.0.0.1:5002"}


def test_a_directory_keeps_its_identity_and_is_locked(tmp_path: Path) -> None:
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
    own = config.host_config().cluster
    assert own.groups == 8, "the identity of every release has this number"
    cluster = ClusterSection(name=own.name, groups=own.groups, initial=own.initial)
    server = Config(node=NodeSection(id=1, data_dir=str(data)), cluster=cluster)
    of_a_server = identity_from_config(server).cluster_id
    assert opened.identity.cluster_id != of_a_server, "a server does not take it for its own"


CATALOG_OF_FORMAT_1 = (
    b'72d15d75d2779d29\n{"format":1,"nodes":{"2":{"incarnation":77,"version":1}},"groups":{"5":'
    b'{"identity":{"members":[1,2],"founder":65537,"token":9,"epoch":1},"replica":65537,'
    b'"created_ms":1000,"retired":[2],"is_started":true}}}\n'
)


def test_a_stored_catalog_opens_and_a_corrupt_one_is_refused(tmp_path: Path) -> None:
    config = NodeConfig(node_id=1, peers=PEERS, data=tmp_path).host_config()
    open_storage(config, REAL_FILE_SYSTEM).close()
    (tmp_path / "catalog").write_bytes(CATALOG_OF_FORMAT_1.replace(b":77", b":78"))
    with pytest.raises(StorageError, match="catalog: its checksum does not match"):
        open_storage(config, REAL_FILE_SYSTEM)
    (tmp_path / "catalog").write_bytes(CATALOG_OF_FORMAT_1)
    opened = open_storage(config, REAL_FILE_SYSTEM)
    opened.close()
    record = GroupRecord(GroupIdentity((1, 2), 65537, 9, 1), 65537, 1000, (2,), is_started=True)
    assert opened.catalog == Catalog(1, {2: Trust(77, 1)}, {5: record})
