"""A node that was downgraded too late stops once, says why, and leaves its data usable."""

import re
import shutil
from pathlib import Path

import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.client import Client, parse_endpoints
from tests.cluster.kit import Cluster, Node
from tests.support.waiting import wait_for

ROOT = Path(__file__).parents[3]
PACKAGES = "rafter_core", "rafter_kv", "rafter_storage", "rafter_transport", "rafterd"
LEVELS = f"needs feature level {FEATURE_LEVEL + 1}: .* supports levels up to {FEATURE_LEVEL}"
FORMATS = r"format \d+, this \w+ reads .*\d"
CASES = {
    "log": ("rafter_core/features.py", "FEATURE_LEVEL", LEVELS),
    "saved": ("rafter_core/features.py", "FEATURE_LEVEL", LEVELS),
    "snapshot": ("rafter_kv/data/state/snapshots.py", "FORMAT_VERSION", FORMATS),
    "manifest": ("rafter_storage/snapshot_manifest.py", "MANIFEST_FORMAT", FORMATS),
    "segment": ("rafter_storage/segment.py", "FORMAT_VERSION", FORMATS),
    "identity": ("rafter_storage/identity.py", "IDENTITY_FORMAT", FORMATS),
}
"""The constant that the newer version has raised, and what the older one logs."""


def newer_version(directory: Path, module: str, constant: str) -> Path:
    """Return a copy of the sources in which one constant is higher."""
    for package in PACKAGES:
        shutil.copytree(ROOT / package, directory / package, ignore=shutil.ignore_patterns("*.so"))
    path = directory / module
    text, count = re.subn(rf"(?m)^{constant}\b.* = \d+$", r"\g<0> + 1", path.read_text())
    assert count == 1
    path.write_text(text)
    return directory


def client_of(node: Node) -> Client:
    return Client(parse_endpoints(node.endpoint), timeout_seconds=60)


@pytest.mark.parametrize(
    "place",
    [name if name == "log" else pytest.param(name, marks=pytest.mark.long) for name in CASES],
)
def test_a_node_exits_once_on_data_of_a_newer_version(tmp_path: Path, place: str) -> None:
    module, constant, reason = CASES[place]
    newer = newer_version(tmp_path / "newer", module, constant)
    level = FEATURE_LEVEL + (constant == "FEATURE_LEVEL")
    cluster = Cluster(tmp_path, 1, shards=2, groups=2)
    node = cluster[1]
    try:
        node.start(packages=newer)
        node.wait_ready()
        wait_for(lambda: node.has_all_commands(level), "the level is raised")
        with client_of(node) as client:
            for key in "ab":  # one in each group
                client.put(key, "kept")
            if place != "log":
                client.call("SAVE")
        assert node.terminate() == 0
        node.log_path.unlink()

        node.start()
        assert node.process is not None
        assert node.process.wait(60) == 2, node.log()
        assert re.search(reason, node.log()), node.log()
        assert not re.search("shard died|Traceback|wal skip|damaged|out of service", node.log())

        node.start(packages=newer)
        node.wait_ready()
        with client_of(node) as client:
            assert client.get_many([b"a", b"b"]) == [b"kept", b"kept"]
    finally:
        cluster.stop()
