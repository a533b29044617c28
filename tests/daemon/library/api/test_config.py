"""How a program sets up a node."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from rafterd.library.api.config import NodeConfig, Tls

PEERS = {1: "127.0.0.1:5001", 2: "127.0.0.1:5002"}


def make(**changes: Any) -> NodeConfig:
    return NodeConfig(**{"node_id": 1, "peers": PEERS, "data": Path("data"), **changes})


def test_a_node_announces_its_address_among_the_peers_wherever_it_listens() -> None:
    tls = Tls(certificate=Path("a"), key=Path("b"), authority=Path("c"))
    for config in (make(), make(listen="0.0.0.0:5001", tls=tls)):
        host = config.host_config()
        assert host.node.id == 1
        assert {node: str(address) for node, address in host.nodes.items()} == PEERS
        assert host.peer.announce_host == "127.0.0.1"


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"node_id": 3}, r"node 3 is not among the peers \[1, 2\]"),
        ({"peers": {1: "127.0.0.1"}}, r"peers\[1\] = '127.0.0.1': .*expected host:port"),
        ({"peers": {1: "127.0.0.1:5001", 70000: "h:1"}}, "node id 70000: must be from 1 to 65535"),
        ({"listen": "0.0.0.0:5001"}, "can be reached from other machines: set `tls`, or"),
        ({"tick_seconds": 0}, "tick_seconds = 0: must be from"),
    ],
)
def test_invalid_settings_are_reported_at_once(changes: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        make(**changes)
