"""Earlier releases from the git history, and the data that they stored."""

from __future__ import annotations

import compileall
import fcntl
import io
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from rafter_core.features import FEATURE_LEVEL
from tests.cluster.kit import Cluster, Node
from tests.support.tar_files import extract

ROOT = Path(__file__).parents[2]
EXTRACTED = ROOT / "build" / "releases" / sys.implementation.cache_tag
INSTALLED = "rafter_snapshots_installed_total"
OLD_PACKAGES = ("rafter_core", "rafter_storage", "rafter_transport", "rafter_kv", "rafterd")
RELEASES = {
    2: "412615cdb4a45ab5442959fb543d0c548552ea88",
    3: "b84c94de57ed9eca68a04cf99545ff3d53d3ec30",
    4: "576feabed5781c1c20a47d08b2dc37958f2a5d2f",
    5: "4fe62ca8ffbc464d27ac93be45e6be72ced7c783",
    6: "87975bddfd72e474323c5b52efd4a9ce8e136e32",
    7: "de55472807af65c4d3716ca96e1909c9baeda364",
    8: "e14faff098373332dd73adb003014c9e2b75abe4",
}
LEVEL_0_COMMIT = "84dbba363fe15a994b15d067695dd5eb7dfb5cbf"
LEVEL_1_COMMIT = "ffa101df99a5dacbb3e68891607336600dae2ff9"


def packages_of(commit: str) -> Path:
    """Return a directory with the packages of a commit. All tests share it, so change nothing."""
    if commit in (LEVEL_0_COMMIT, LEVEL_1_COMMIT) and not hasattr(fcntl, "F_SEAL_SHRINK"):
        pytest.skip("that release needs file seals, which this build of Python lacks")
    directory = EXTRACTED / commit
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "complete").exists():
            _extract_commit(commit, directory)
            # Otherwise each node would do so while it starts, which can outlast a test's patience.
            compileall.compile_dir(directory, quiet=1)
            (directory / "complete").touch()
    return directory


def _extract_commit(commit: str, directory: Path) -> None:
    command = ["git", "archive", "--format=tar", commit, *OLD_PACKAGES]
    try:
        archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        pytest.skip(
            "old versions are not installed: in a shallow clone, run `git fetch --unshallow`"
        )
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        extract(files, directory)


def next_release(directory: Path) -> Path:
    """Copy the present packages with one more feature level, and return their directory."""
    for name in OLD_PACKAGES:
        shutil.copytree(ROOT / name, directory / name, ignore=shutil.ignore_patterns("*.so"))
    with (directory / "rafter_core" / "features.py").open("a") as file:
        file.write(f"FEATURE_LEVEL = {FEATURE_LEVEL + 1}\n")
    return directory


def level_of(node: Node) -> float:
    """Return the feature level of the cluster, as a node of the present version knows it."""
    assert "rafter_feature_level" in node.http("/metrics")[1]
    return node.metric("rafter_feature_level")


def with_data_of(commit: str, directory: Path) -> Cluster:
    """Return a cluster of one node, not started, with the data that a commit has stored."""
    limits = {"storage": "segment_bytes = 4194304", "client": "value_bytes_max = 2097152"}
    cluster = Cluster(directory, 1, groups=2, extra=limits)
    with tarfile.open(Path(__file__).with_name(f"data-{commit}.tar.xz")) as archive:
        extract(archive, cluster[1].data_directory)
    return cluster
