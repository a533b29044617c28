"""Recovers a real cluster that has lost its quorum."""

from __future__ import annotations

import subprocess

from tests.cluster.kit import Node
from tests.cluster.status import is_in_its_place
from tests.support import warm
from tests.support.waiting import wait_for


def recover(node: Node, *options: str) -> subprocess.CompletedProcess[bytes]:
    return warm.run("rafterd.main", "recover", "--config", str(node.config_path), *options)


def join_again(survivor: Node, others: list[Node]) -> None:
    """Start the lost nodes, empty, and wait until each has its place again."""
    for node in others:
        node.start()
    for node in others:
        wait_for(lambda node=node: is_in_its_place(survivor, node), f"{node.node} joins", 60)  # type: ignore[misc]
        node.wait_ready()
