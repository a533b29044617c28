"""The resident memory of a node's shards."""

import re
from pathlib import Path

from tests.cluster.kit import Node

MIB = 1 << 20


def resident_bytes(node: Node, field: str = "VmRSS") -> int:
    """Return the present size, or with VmHWM the largest since the start."""
    text = "".join(Path(f"/proc/{pid}/status").read_text() for pid in node.shard_pids())
    return 1024 * sum(map(int, re.findall(rf"{field}:\s+(\d+)", text)))
