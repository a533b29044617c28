"""Seven nodes in three zones and two archivers, while each zone and the active archiver fail."""

from __future__ import annotations

import json
import signal
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.backups import active_pid, archiver, cli
from tests.cluster.kit import Cluster, Node, running_cluster
from tests.cluster.workload import Workload, connect, missing_writes
from tests.kv.tools.cli.logged_cluster import opened
from tests.support.waiting import wait_for

ZONES = dict(enumerate("aaabbcc", 1))
"""The groups begin on consecutive nodes, so they have to move."""
SECONDS = 90.0
OPTIONS = ("--every", "1", "--lease", "5")


def is_spread(cluster: Cluster) -> bool:
    """Return whether the cluster is healthy, and each group has a replica in every zone."""
    groups = json.loads(cli(cluster, "status", "-o", "json").stdout)["groups"]
    zones = {"".join(sorted(ZONES[node] for node in group["members"])) for group in groups}
    return zones == {"abc"} and cli(cluster, "health").returncode == 0


def write_more(workload: Workload) -> dict[str, str]:
    """Wait until every writer has made progress, and return all acknowledged writes."""
    targets = [(writer, len(writer.acknowledged) + 20) for writer in workload.writers]
    wait_for(lambda: all(len(each.acknowledged) > at for each, at in targets), "writes", SECONDS)
    return {
        key: text for each in workload.writers for key, text in each.acknowledged.copy().items()
    }


def next_restore_point(node: Node, folder: Path) -> int:
    """Return a restore point whose barrier is written after this call."""
    with closing(connect(node.client_port)) as client:
        now: Any = client.time()
    now_ms = now[0] * 1000 + now[1] // 1000

    def later() -> list[int]:
        # The time of the first may have been read just after an earlier barrier.
        return [each for each in opened(folder).chunks if each > now_ms][1:]

    return wait_for(later, "a restore point", SECONDS)[0]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_no_write_user_or_restore_point_is_lost_with_a_zone_and_its_archiver(
    tmp_path: Path,
) -> None:
    folder = tmp_path / "archive"
    zones = {node: {"node": f'zone = "{zone}"'} for node, zone in ZONES.items()}
    points: dict[str, tuple[int, dict[str, str]]] = {}
    with running_cluster(tmp_path / "old", 7, extra_of_node=zones) as cluster, ExitStack() as stack:
        wait_for(lambda: is_spread(cluster), "the groups span the zones", SECONDS)
        archivers = [stack.enter_context(archiver(cluster, folder, *OPTIONS)) for _ in range(2)]
        with Workload([node.client_port for node in cluster], 3, rest_seconds=0.02) as workload:
            next_restore_point(cluster[1], folder)
            for zone in "abc":
                lost = [node for node in cluster if ZONES[node.node] == zone]
                survivor = next(node for node in cluster if node not in lost)
                pid = wait_for(lambda: active_pid(cluster), "an archiver is active", SECONDS)
                (active,) = (each for each in archivers if each.pid == pid)
                for node in lost:
                    node.kill()
                active.kill()
                assert active.wait() == -signal.SIGKILL
                write_more(workload)
                with closing(connect(survivor.client_port, seconds=30)) as client:
                    client.execute_command("ACL", "SETUSER", f"without-{zone}", "on", ">secret")
                acknowledged = write_more(workload)
                points[zone] = next_restore_point(survivor, folder), acknowledged
                assert missing_writes(survivor.client_port, acknowledged) == []
                for node in lost:
                    node.start()
                archivers.append(stack.enter_context(archiver(cluster, folder, *OPTIONS)))
                wait_for(lambda: is_spread(cluster), "the zone is back", SECONDS)
        everything = workload.acknowledged()
        assert missing_writes(cluster[1].client_port, everything) == []
    assert len(opened(folder).copies) == 1, "each archiver continued the log of the one before"

    with running_cluster(tmp_path / "new", 1) as cluster:
        verified = cli(cluster, "backup", "verify", str(folder))
        assert verified.returncode == 0, verified.stderr
        port, users = cluster[1].client_port, {"default"}
        with closing(connect(port)) as client:
            for zone, (point_ms, acknowledged) in points.items():
                client.flushall()
                done = cli(cluster, "restore", str(folder), "--to", str(point_ms / 1000), "--users")
                assert done.returncode == 0, done.stderr
                assert missing_writes(port, acknowledged) == []
                assert missing_writes(port, everything), "later writes are not in it"
                users.add(f"without-{zone}")
                names: Any = client.acl_users()
                assert {*names} == users
