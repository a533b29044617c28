"""The advice for an operator when a replica is damaged."""

from collections.abc import Collection
from pathlib import Path

NO_MAJORITY = (
    "a repair needs a healthy majority of this group and of group 0: start the nodes that are "
    "down; after permanent quorum loss, run `rafterd recover` on the node with the newest data"
)
NOT_UPGRADED = "a repair needs feature level 2: upgrade and start all nodes, or replace this node"


def repair_advice(node: int, members: Collection[int]) -> str:
    """Return how to repair the damaged log of a group on `node`. `members` have its replicas."""
    if not {*members} - {node}:
        return (
            "no other node has its data: restore the data directory, or stop the node and run "
            "`rafterd recover` to keep the readable data"
        )
    return "none needed: it is rebuilt from the other replicas if a majority is healthy"


def bad_disk_advice(node: int, quarantine: Path) -> str:
    """Return what to do about a replica that has reached the limit of repairs."""
    return (
        "this replica keeps being damaged: stop the node, change its disk and run "
        f"`rafter-cli node replace {node}`; to try again instead, remove {quarantine} and restart"
    )
