"""Changes the number of groups of a real cluster."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import redis

from tests.cluster.backups import cli
from tests.cluster.kit import Cluster, Node
from tests.support.waiting import wait_for

RESHARD_SECONDS = 180.0


def reshard_state(client: Any) -> dict[bytes, Any]:
    reply = client.execute_command("RAFTER.RESHARD", "STATE")
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def cli_json(cluster: Cluster, *words: str | Path) -> Any:
    done = cli(cluster, *map(str, words), "-o", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def wait_for_level_2(cluster: Cluster) -> None:
    wait_for(lambda: cli_json(cluster, "status")["feature_level"] >= 2, "slots may move")


def reshard(
    cluster: Cluster, admin: Any, groups: int, victims: list[Node], check: Callable[[], None]
) -> None:
    """Reshard, and once kill a victim that leads the source or the target of a migration."""
    spared = {node.node for node in victims}

    def victim_leads() -> bool:
        if cluster.leader_of(1) in spared:
            return True
        cli(cluster, "leader", "move", "1", str(victims[-1].node))
        return False

    def final_state() -> dict[bytes, Any] | None:
        check()
        try:
            reply = admin.execute_command("RAFTER.RESHARD", "STATE")
        except redis.ResponseError:
            assert victims, "only a lost leader of group 0 excuses an error"
            return None
        state = dict(zip(reply[::2], reply[1::2], strict=True))
        for role in (b"source", b"target"):
            if (
                spared
                and state[b"migration"]
                and (node := cluster.leader_of(state[role])) in spared
            ):
                spared.clear()
                cluster[node].kill()
                cluster[node].start()
                cluster[node].wait_ready()
        return None if state[b"running"] else state

    if victims:  # after an earlier kill, another node may lead all groups
        wait_for(victim_leads, "a victim leads group 1", RESHARD_SECONDS)
    admin.execute_command("RAFTER.RESHARD", groups)
    state = wait_for(final_state, f"there are {groups} groups", RESHARD_SECONDS)
    assert (state[b"active_groups"], state[b"error"]) == (groups, b"")
    assert not spared, "no node was killed"
