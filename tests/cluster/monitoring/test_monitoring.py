"""The status page in Chromium and the alerts in Prometheus, while nodes are killed."""

import contextlib
import copy
import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
import redis

from rafter_kv.client.cluster_status import parse_status
from rafter_kv.tools.cli.diagnosis import diagnose
from tests.cluster import browser
from tests.cluster.kit import HOST, Cluster, Node, running_cluster
from tests.kv.tools.cli.kit import group_row, node_row
from tests.support.waiting import wait_for

ROOT = Path(__file__).parents[3]
RULES = (ROOT / "deploy/alerts.yaml").read_text()


@contextlib.contextmanager
def _prometheus(cluster: Cluster, directory: Path) -> Iterator[str]:
    """Scrape the cluster, with rules that fire at once; yield the address of Prometheus."""
    targets = [f"{HOST}:{node.http_port}" for node in cluster]
    config = {
        "global": {"scrape_interval": "500ms", "evaluation_interval": "500ms"},
        "rule_files": ["alerts.yaml"],
        "scrape_configs": [{"job_name": "rafter", "static_configs": [{"targets": targets}]}],
    }
    (directory / "alerts.yaml").write_text(re.sub(r"for: \w+", "for: 0m", RULES))
    (directory / "scrape.yaml").write_text(json.dumps(config))
    command = ["prometheus", "--config.file=scrape.yaml", "--storage.tsdb.path=series"]
    command.append(f"--web.listen-address={HOST}:0")
    log = directory / "prometheus.log"
    with log.open("w") as file, subprocess.Popen(command, cwd=directory, stderr=file) as process:
        try:
            wait_for(lambda: "Server is ready" in log.read_text(), "Prometheus")
            yield wait_for(
                lambda: re.search(r"address=([\d.]+:[1-9]\d*)", log.read_text()), "its port"
            )[1]
        finally:
            process.kill()


def _query(address: str, query: str) -> list[Any]:
    with contextlib.closing(HTTPConnection(address, timeout=30)) as connection:
        connection.request("GET", f"/api/v1/query?query={quote(query)}")
        return list(json.load(connection.getresponse())["data"]["result"])


def _expect_alerts(address: str, *names: str) -> None:
    wanted = {f"Rafter{name}" for name in names}
    wait_for(
        lambda: {row["metric"]["alertname"] for row in _query(address, "ALERTS")} == wanted,
        f"exactly the alerts {wanted}",
    )


def _expect_load_and_progress(node: Node, directory: Path) -> None:
    """Show the page two edited statuses of a node: no real migration waits for a browser."""

    def complete_status() -> Any:
        status = json.loads(node.http("/status.json")[1])
        return status["cluster"] and not status["cluster"]["problems"] and status

    first = wait_for(complete_status, "a status of all replicas")
    second = copy.deepcopy(first)
    cluster = second["cluster"]
    cluster["time"] += 2
    cluster["migration"] = {"source": 1, "target": 2}
    source, moving, damaged = cluster["groups"]
    source["replicas"][0]["commands"] += 2468
    source["replicas"][0]["migration_percent"] += 37
    source["replicas"][1]["snapshot_percent"] += 62
    moving["moving"] = 1
    moving["replicas"][2] |= {"commit": 4000, "applied": 1000}
    damaged["replicas"][0]["state"] = "damaged"
    script = f"{json.dumps([first, second])}.forEach(show);"
    file = directory / "page.html"
    file.write_text(node.http("/")[1].replace("\npoll();", script))
    page = re.sub(r"<progress.*?</progress>", " ", browser.render(file.as_uri(), directory))
    assert "<td>1,234</td>" in page
    assert "from group 1 to group 2 37%" in page
    assert "Group 1 on node 2: receiving a snapshot 62%" in page
    assert "Group 2 on node 3: catching up with the log 25%" in page
    assert "Group 3 on node 1: damaged, waiting for repair 0%" in page


def _expect_page(node: Node, directory: Path, verdict: str, tolerance: int) -> str:
    def render() -> str | None:
        status = json.loads(node.http("/status.json")[1])["cluster"]
        if not status or status["tolerance"] != tolerance:
            return None
        page = browser.render(f"http://{HOST}:{node.http_port}/", directory)
        return page if f">{verdict}</h1>" in page else None

    return wait_for(render, f"the page says {verdict}")


def test_each_alert_has_a_runbook_entry() -> None:
    entries = re.findall(r"### (\w+)", (ROOT / "docs/guides/monitoring.md").read_text())
    assert re.findall(r"alert: (\w+)", RULES) == entries
    assert re.findall(r"\.md#(\w+)", RULES) == [entry.lower() for entry in entries]


def test_the_page_names_a_log_only_when_that_log_can_help(tmp_path: Path) -> None:
    if not shutil.which("chromium"):
        pytest.skip("chromium is not installed")
    reply = {"nodes": [node_row(1)], "groups": [group_row(1, 1)], "archives": [{"late": 1}]}
    late = diagnose(parse_status(reply))._asdict() | {"tolerance": 1}
    script = f"""
        const seen = [], note = () => seen.push($("verdict").textContent, $("advice").textContent);
        for (const time of [100, 104, 105]) {{ show({{time, memory_bytes: 0}}); note(); }}
        showHealth({json.dumps(late)});
        note();
        document.title = seen.join("|");
    """
    page = (ROOT / "rafterd/supervisor/status_page.html").read_text()
    file = tmp_path / "page.html"
    file.write_text(page.replace("\npoll();", script))
    (title,) = re.findall(r"<title>(.*?)</title>", browser.render(file.as_uri(), tmp_path))
    assert title.split("|") == [
        "Loading", "",
        "Loading", "",
        "Waiting", "If this persists, read this node's log.",
        "Degraded", "Read the archiver's log.",
    ]  # fmt: skip


def test_page_and_alerts_follow_the_loss_of_nodes(tmp_path: Path) -> None:
    if not (shutil.which("chromium") and shutil.which("prometheus")):
        pytest.skip("chromium or prometheus is not installed")
    panels = json.loads((ROOT / "deploy/dashboard.json").read_text())["panels"]
    queries = [panel["targets"][0]["expr"].replace("$__rate_interval", "1m") for panel in panels]
    queries += re.findall(r"expr: (.+?) (?:>|==) \d+", RULES.replace(" != 0", ""))
    queries += ["rafter_memory_limit_ratio", "rafter_evicted_keys_total", "rafter_node_info"]
    with (
        running_cluster(tmp_path, extra={"node": 'zone = "<i>"'}) as cluster,
        _prometheus(cluster, tmp_path) as address,
        redis.Redis.from_url(f"redis://{cluster[1].endpoint}") as client,
    ):
        client.set("secret", "secret")
        wait_for(lambda: "losing zone" in cluster[1].http("/status.json")[1], "zones are known")
        page = _expect_page(cluster[1], tmp_path, "Healthy", 1)
        assert "Tolerates 1 more" in page
        assert "any node, but not of zone &lt;i&gt;." in page
        assert "<li>losing zone &lt;i&gt; would cost a quorum" in page
        assert "<td>&lt;i&gt;</td>" in page
        assert "secret" not in cluster[1].http("/status.json")[1]
        _expect_load_and_progress(cluster[1], tmp_path)
        wait_for(lambda: all(_query(address, query) for query in queries), "data for each query")
        _expect_alerts(address, "BackupOld")
        client.execute_command("RAFTER.NODE", "BACKUP", int((time.time() - 26 * 3600) * 1000))
        wait_for(lambda: _query(address, "min(rafter_last_backup_timestamp_seconds) > 0"), "backup")
        _expect_alerts(address, "BackupOld")
        client.execute_command("RAFTER.NODE", "BACKUP", int(time.time() * 1000))
        _expect_alerts(address)
        client.execute_command("RAFTER.NODE", "DRILL", "FAILED")
        _expect_alerts(address, "DrillFailed")
        client.execute_command("RAFTER.NODE", "DRILL", "PASSED")
        _expect_alerts(address)
        cluster[3].kill()
        _expect_alerts(address, "NodeDown", "ReplicaMissing", "RedundancyLost")
        assert "<li>node 3 is down" in _expect_page(cluster[1], tmp_path, "Degraded", 0)
        cluster[2].kill()
        assert "Start node 2, 3" in _expect_page(cluster[1], tmp_path, "Unavailable", -1)
        _expect_alerts(address, "NodeDown", "ReplicaMissing", "RedundancyLost", "NoLeader")


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """Mount 48 MiB as the data directory of node 1."""
    path = tmp_path / "n1"
    path.mkdir()
    command = ["mount", "-t", "tmpfs", "-o", "size=48m,mode=700", "tmpfs", str(path)]
    mounted = subprocess.run(command, capture_output=True, text=True, timeout=30)
    if mounted.returncode:
        pytest.skip(f"mounting is refused: {mounted.stderr.strip()}")
    yield path
    subprocess.run(["umount", "--lazy", path], check=True, timeout=30)


def test_a_full_disk_raises_its_alert_until_there_is_room(tmp_path: Path, small_disk: Path) -> None:
    if not shutil.which("prometheus"):
        pytest.skip("prometheus is not installed")
    alert = 'ALERTS{alertname="RafterDiskFull", alertstate="firing"}'
    extra = {"storage": "segment_bytes = 1048576", "client": "value_bytes_max = 1048576"}
    with (
        running_cluster(tmp_path, 1, groups=1, extra=extra) as cluster,
        _prometheus(cluster, tmp_path) as address,
        redis.Redis.from_url(f"redis://{cluster[1].endpoint}") as client,
    ):

        def is_full() -> bool:
            with contextlib.suppress(redis.RedisError):
                client.set("key", os.urandom(200_000))
            return bool(cluster[1].metric("rafter_wal_disk_full"))

        with pytest.raises(OSError, match="No space left"):
            (small_disk / "filler").write_bytes(bytes(48 << 20))
        wait_for(is_full, "the log has used up its segments")
        wait_for(lambda: _query(address, alert), "the alert fires")
        (small_disk / "filler").unlink()
        wait_for(lambda: not _query(address, alert), "the alert ends")
