"""Alert rules that a small cluster cannot trigger, on invented series."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

RULES = Path(__file__).parents[2] / "deploy/alerts.yaml"


def expect_firing(
    directory: Path, series: dict[str, str], alert: str, instances: list[str], at: str = "15m"
) -> None:
    if not shutil.which("promtool"):
        pytest.skip("promtool is not installed")
    query = f'count by (instance) (ALERTS{{alertname="{alert}", alertstate="firing"}})'
    samples = [{"labels": f'{{instance="{each}"}}', "value": 1} for each in instances]
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": query, "eval_time": at, "exp_samples": samples}],
    }
    file = directory / "test.yaml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, timeout=60)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()


@pytest.mark.slow
@pytest.mark.parametrize("label", ["cluster", "exported_cluster"])
def test_evictions_silence_the_memory_alert_only_in_their_own_cluster(
    tmp_path: Path, label: str
) -> None:
    """Prometheus renames the label `cluster` if the target has one too."""
    series = {}
    for instance, cluster, evictions in (("a1", "cache", 5), ("a2", "cache", 0), ("b1", "db", 0)):
        labels = f'job="rafter", instance="{instance}"'
        labels += "" if label == "cluster" else ', cluster="kubernetes"'
        series[f'rafter_node_info{{{labels}, {label}="{cluster}"}}'] = "1+0x20"
        series[f"rafter_memory_limit_ratio{{{labels}}}"] = "0.95+0x20"
        for shard in (0, 1):
            series[f'rafter_evicted_keys_total{{{labels}, shard="{shard}"}}'] = f"0+{evictions}x20"
    expect_firing(tmp_path, series, "RafterMemoryHigh", ["b1"])


@pytest.mark.slow
def test_a_certificate_raises_its_alert_two_weeks_before_it_expires(tmp_path: Path) -> None:
    series = {
        f'rafter_certificate_expiry_timestamp_seconds{{instance="{days}"}}': f"{days * 86400}+0x20"
        for days in (0, 13, 15)
    }
    expect_firing(tmp_path, series, "RafterCertificateExpiring", ["0", "13"])


@pytest.mark.slow
def test_only_clusters_that_record_drills_are_alerted_when_these_stop(tmp_path: Path) -> None:
    """The time of the evaluation is 900, so earlier drills have negative times."""
    series = {
        f'rafter_last_drill_timestamp_seconds{{instance="{name}"}}': f"{seconds}+0x20"
        for name, seconds in (("never", 0), ("recent", -7 * 86400), ("old", -9 * 86400))
    }
    expect_firing(tmp_path, series, "RafterDrillOld", ["old"])


@pytest.mark.slow
def test_only_lasting_lag_raises_an_alert(tmp_path: Path) -> None:
    series = {
        f'rafter_raft_apply_lag_seconds{{instance="{name}", group="1"}}': values
        for name, values in (("close", "1x20"), ("burst", "0x14 19"), ("slow", "19x20"))
    }
    expect_firing(tmp_path, series, "RafterReplicaLagging", ["slow"])


@pytest.mark.slow
def test_memory_that_neither_data_nor_clients_explain_raises_an_alert(tmp_path: Path) -> None:
    nodes = {"empty": (99, 0, 0), "full": (999, 800, 0), "busy": (385, 4, 300), "leak": (385, 4, 0)}
    series = {
        f'rafter_{name}_bytes{{instance="{node}", shard="{shard}"}}': f"{mib << 20}x40"
        for node, sizes in nodes.items()
        for name, mib in zip(("memory_growth", "memory_used", "client_memory"), sizes, strict=True)
        for shard in (0, 1)
    }
    expect_firing(tmp_path, series, "RafterResidentMemoryHigh", ["leak"], at="35m")


def test_saturation_raises_its_alert_despite_short_breaks(tmp_path: Path) -> None:
    series = {
        f'rafter_shard_saturated{{instance="{name}"}}': values
        for name, values in (("idle", "0x20"), ("burst", "0x12 1x2"), ("full", "1x10 0 1x2 0"))
    }
    expect_firing(tmp_path, series, "RafterSaturated", ["full"])
