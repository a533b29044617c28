"""`rafterd snapshot`, through the command line alone."""

from pathlib import Path

from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.snapshot_files import read_manifest
from rafter_storage.snapshot_reader import FAULTS_MAX, SnapshotInfo
from rafter_storage.snapshot_transfer import export_snapshot
from tests.daemon.offline_tools.stored_node import run, snapshot_of
from tests.storage.verification_support import flipped


def test_a_valid_snapshot_is_described(node: Path) -> None:
    path = snapshot_of(node)
    result = run("snapshot", "verify", path)
    assert (result.exit_code, result.stderr) == (0, "")
    lines = result.stdout.splitlines()
    assert lines[0] == (
        f"snapshot group=1 index=4 term=2 files=1 bytes=3000 imported=no directory={path}"
    )
    assert lines[1] == "membership index=2 voters=1,2,3"
    assert lines[2].startswith("file state bytes=3000 chunks=1 chunk_bytes=262144 checksum=")
    assert lines[3:] == [f"{path}: ok"]


def test_exported_snapshot_its_manifest_and_its_files_are_verified_alone(
    node: Path, tmp_path: Path
) -> None:
    info = SnapshotInfo(snapshot_of(node), read_manifest(REAL_FILE_SYSTEM, snapshot_of(node)))
    target = tmp_path / "exported"
    export_snapshot(info, target)
    for path in (target, target / "manifest", target / "state"):
        assert run("snapshot", "verify", path).stdout.endswith(f"{path}: ok\n")
    with flipped(target / "state", 2999):
        assert run("snapshot", "verify", target / "manifest").exit_code == 0
        for path in (target, target / "state"):
            result = run("snapshot", "verify", path)
            assert result.exit_code == 1
            assert result.stderr.startswith(f"rafterd: {target / 'state'}, offset 0: chunk 0 ")
    with flipped(target / "manifest", 60):
        result = run("snapshot", "verify", target)
        assert (result.exit_code, result.stdout) == (1, "")
        assert result.stderr.startswith(f"rafterd: {target / 'manifest'}, offset ")


def test_a_file_outside_the_snapshot_is_refused(node: Path) -> None:
    other = snapshot_of(node) / "other"
    other.write_bytes(b"")
    assert run("snapshot", "verify", other).exit_code == 2
    assert run("snapshot", "verify", other.parent).exit_code == 1


def test_a_truncated_report_says_so(node: Path) -> None:
    for number in range(FAULTS_MAX + 5):
        (snapshot_of(node) / f"other{number}").write_bytes(b"")
    result = run("snapshot", "verify", "--all", snapshot_of(node))
    lines = result.stderr.splitlines()
    assert len(lines) == FAULTS_MAX + 1
    assert lines[-1].startswith("rafterd: there may be more")
