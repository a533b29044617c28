"""The resident memory of a node's shards, and the refusal at its limit."""

import re
from pathlib import Path

import redis

from tests.cluster.kit import Node
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

MIB = 1 << 20
REFUSAL = "command not allowed when used memory > 'maxmemory'."


def resident_bytes(node: Node, field: str = "VmRSS") -> int:
    """Return the present size, or with VmHWM the largest since the start."""
    text = "".join(Path(f"/proc/{pid}/status").read_text() for pid in node.shard_pids())
    return 1024 * sum(map(int, re.findall(rf"{field}:\s+(\d+)", text)))


def catch_up_by_snapshot(follower: Node, leader: Node) -> None:
    """Restart a follower with a snapshot of its own, which one from the leader must replace."""
    with connect(follower.client_port, seconds=30.0) as client:
        client.save()
    follower.terminate()
    with connect(leader.client_port, seconds=30.0) as client:
        for _ in range(3):
            client.incr("counter")
            client.save()
    follower.start()
    wait_for(lambda: "snapshot installed" in follower.log(), "it catches up", 60)


def is_refused(client: redis.Redis, command: str) -> bool:
    """Tell whether a command gets the error of Redis for want of memory."""
    pipeline = client.pipeline(transaction=False)
    pipeline.execute_command(*command.split())
    (reply,) = pipeline.execute(raise_on_error=False)
    return str(reply) == REFUSAL
