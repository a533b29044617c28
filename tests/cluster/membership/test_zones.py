"""What real nodes report about their zones, and the preferred zone as a cluster setting."""

import json
from functools import partial
from pathlib import Path

import pytest
import redis

from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.support import warm
from tests.support.waiting import wait_for


def ask(cluster: Cluster, *words: str) -> tuple[int, str]:
    done = warm.run("rafter_kv.cli", "--endpoints", cluster.endpoints, *words)
    return done.returncode, done.stdout.decode()


def leads_all(cluster: Cluster, node: int) -> bool:
    return all(cluster.leader_of(group) == node for group in range(cluster.groups + 1))


def zones(letters: str) -> dict[int, dict[str, str]]:
    return {node: {"node": f'zone = "{zone}"'} for node, zone in enumerate(letters, 1)}


def test_two_zones_are_reported_as_a_risk(tmp_path: Path) -> None:
    with running_cluster(tmp_path, groups=1, extra_of_node=zones("aab")) as cluster:
        verdict = "survives the loss of any node, but not of zone a"
        wait_for(lambda: verdict in ask(cluster, "health")[1], "the verdict")

        def page_warnings() -> object:
            shown = json.loads(cluster[1].http("/status.json")[1])["cluster"]
            return shown and shown["survival"] == verdict and shown["warnings"]

        assert "losing zone a" in str(wait_for(page_warnings, "the page"))
        with redis.Redis(HOST, cluster[3].client_port) as client:
            assert client.info("server")["availability_zone"] == "b"
            assert client.config_get("availability-zone") == {"availability-zone": "b"}
            assert "availability_zone" in str(client.execute_command("HELLO"))


@pytest.mark.long
def test_leaders_follow_the_setting_and_group_0_votes_by_zone(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, 4, groups=2, extra_of_node=zones("aabc")) as cluster,
        redis.Redis(HOST, cluster[3].client_port) as client,
    ):
        wait_for(lambda: ask(cluster, "health", "--survive", "zone")[0] == 0, "zone safety", 60)
        voters = json.loads(ask(cluster, "status", "-o", "json")[1])["system_voters"]
        assert voters in ([1, 3, 4], [2, 3, 4])
        for zone, node in (("c", 4), ("b", 3)):
            client.config_set("leader-zones", zone)
            wait_for(partial(leads_all, cluster, node), f"zone {zone} leads", 60)
        wait_for(lambda: ask(cluster, "balance", "-o", "json") == (0, "[]\n"), "no move is left")
        cluster[1].kill()
        cluster[2].kill()
        assert client.acl_setuser("app", enabled=True, nopass=True)
        report = ask(cluster, "health")[1]
        assert "no quorum" not in report
        assert "does not survive the loss of node 3, 4, or of zone b, c" in report
        assert report.startswith("zone a is down\n")
        wait_for(lambda: "zone a is down" in cluster[3].http("/status.json")[1], "the page says so")
