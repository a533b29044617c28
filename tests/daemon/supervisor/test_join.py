"""`rafterd --join`, against a server of the test."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from rafterd.config.loading import JOINED_FILE, load_config
from rafterd.multiraft.address import Address
from rafterd.supervisor.join import JoinError, join_cluster
from tests.daemon.supervised_node import TOKEN
from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.cli.kit import answer_status, asked, node_row
from tests.support.ports import free_ports


@pytest.fixture
def server() -> Iterator[RespServer]:
    with RespServer() as running:
        yield running


def join(server: RespServer, directory: Path) -> None:
    port = free_ports(4)
    flags = {"node.data_dir": str(directory), "node.shards": "1"}
    for step, name in enumerate(("peer", "http", "client")):
        flags[f"{name}.listen"] = f"127.0.0.1:{port + step}"
    target = Address.parse(str(server.endpoint))
    join_cluster(target, lambda more: load_config(overrides=flags | more), {})


def test_a_node_asks_only_once(server: RespServer, tmp_path: Path) -> None:
    answer_status(server, {"nodes": [node_row(1)]})
    server.handlers[b"RAFTER.NODE"] = lambda _: encode([4, TOKEN.encode(), [b"1@h:1"]], resp3=True)
    join(server, tmp_path)
    assert TOKEN in (tmp_path / JOINED_FILE).read_text()
    seen = asked(server)
    join(server, tmp_path)
    assert not seen


def test_a_node_with_data_or_without_the_password_is_not_added(
    server: RespServer, tmp_path: Path
) -> None:
    seen = asked(server)
    server.handlers[b"RAFTER.STATUS"] = lambda _: b"-NOAUTH Authentication required.\r\n"
    with pytest.raises(JoinError, match="RAFTERCLI_PASSWORD"):
        join(server, tmp_path)
    (tmp_path / "identity").touch()
    with pytest.raises(JoinError, match="has data"):
        join(server, tmp_path)
    assert not seen
    assert not (tmp_path / JOINED_FILE).exists()
