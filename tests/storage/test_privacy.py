"""Tests of rafter_storage.privacy: data directories with the modes and owners that people have."""

import os
import stat
from pathlib import Path

import pytest

from rafter_storage.data_directory import DataDirectory, check_privacy
from rafter_storage.errors import DataDirectoryError
from rafter_storage.file_system import FileStatus, RealFileSystem

ELSEWHERE = (
    "use a dedicated directory, such as {path}/rafterd; "
    "run chown -R {user} {path} only if it contains nothing but node data"
)


def mode_of(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def acquire(path: Path, files: RealFileSystem | None = None) -> None:
    """Acquire a data directory: it is refused if a check finds a fault, and in the same words."""
    files = files or RealFileSystem()
    found = fault_found(path, files)
    refusal = None
    try:
        DataDirectory.acquire(path, files=files).release()
    except DataDirectoryError as error:
        refusal = error
    assert found == (None if refusal is None else str(refusal))
    if refusal is not None:
        raise refusal


def fault_found(path: Path, files: RealFileSystem) -> str | None:
    """Return what `check_privacy` says, which changes nothing."""
    if not path.exists():
        return None
    modes = modes_below(path)
    try:
        check_privacy(files, path, os.geteuid())
    except DataDirectoryError as error:
        return str(error)
    finally:
        assert modes_below(path) == modes
    return None


def modes_below(path: Path) -> dict[Path, int]:
    everything = [] if path == path.parent else path.rglob("*")
    return {below: mode_of(below) for below in (path, *everything)}


def prepared(path: Path) -> list[Path]:
    """Make a data directory with a file at each kind of place; return all that is in it."""
    acquire(path)
    for below in ("shards-00001", "shards-00001/00000", "shards-00001/00000/wal", "snapshots"):
        (path / below).mkdir(0o700)
    for below in ("identity", "shards-00001/00000/wal/00000000000000000001.log"):
        (path / below).touch(0o600)
    return sorted(path.rglob("*"))


class Volume(RealFileSystem):
    """Shows a directory as one of root's, or another user's, which cannot be made everywhere."""

    def __init__(self, path: Path, mode: int, owner: int = 0) -> None:
        self.path, self.mode, self.owner = path, mode, owner

    def status(self, path: Path) -> FileStatus | None:
        found = super().status(path)
        is_top = found is not None and path == self.path
        return found._replace(mode=self.mode, owner=self.owner) if found and is_top else found


@pytest.fixture
def user(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> int:
    """Run as somebody who is not root, as far as the product can tell."""
    user = os.getuid() or 1000
    monkeypatch.setattr(os, "geteuid", lambda: user)
    os.chown(tmp_path, user, -1)
    return user


@pytest.mark.parametrize("mode", [0o755, 0o750, 0o775, 0o777, 0o701, 0o2770, 0o2700])
def test_a_directory_that_is_the_nodes_alone_is_closed_to_others(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "n1"
    for is_used in (False, True):
        if not is_used:
            path.mkdir()
            (path / "lost+found").mkdir()
        path.chmod(mode)
        acquire(path)
        assert not mode_of(path) & 0o077
        (path / "identity").touch()


def test_what_a_mount_has_opened_to_a_group_is_closed_again(tmp_path: Path) -> None:
    # Kubernetes does this to a whole volume that has a fsGroup.
    everything = prepared(tmp_path / "n1")
    for path in (tmp_path / "n1", *everything):
        path.chmod(mode_of(path) | (0o2070 if path.is_dir() else 0o060))
    acquire(tmp_path / "n1")
    assert {mode_of(path) for path in everything if path.is_dir()} == {0o700}
    assert {mode_of(path) for path in everything if path.is_file()} == {0o600}


def test_the_modes_of_other_files_are_kept(tmp_path: Path) -> None:
    path = tmp_path / "home"
    path.mkdir(0o755)
    path.chmod(0o755)
    (path / "notes").touch(0o644)
    (path / "notes").chmod(0o644)
    acquire(path)
    assert mode_of(path) == 0o755
    assert mode_of(path / "notes") == 0o644
    assert mode_of(path / "lock") == 0o600


@pytest.mark.parametrize("mode", [0o1777, 0o777, 0o775])
def test_a_directory_that_others_write_to_is_refused_and_a_place_in_it_works(
    tmp_path: Path, mode: int
) -> None:
    path = tmp_path / "shared"
    path.mkdir()
    (path / "somebody").mkdir()
    path.chmod(mode)
    with pytest.raises(DataDirectoryError) as refusal:
        acquire(path)
    assert "other users could replace its contents" in str(refusal.value)
    assert str(refusal.value).endswith(f"use a dedicated directory, such as {path}/rafterd")
    assert mode_of(path) == mode
    assert [below.name for below in path.iterdir()] == ["somebody"]
    acquire(path / "rafterd")


def test_the_root_of_the_file_system_is_refused_without_a_chmod() -> None:
    with pytest.raises(DataDirectoryError, match="/ cannot be a data directory") as refusal:
        acquire(Path("/"))
    assert "chmod" not in str(refusal.value)
    assert not Path("/lock").exists()


@pytest.mark.parametrize("mode", [0o2770, 0o2775])
def test_a_group_writable_volume_of_root_is_accepted(tmp_path: Path, user: int, mode: int) -> None:
    class Owned(Volume):
        def status(self, path: Path) -> FileStatus | None:
            found = super().status(path)
            return found._replace(owner=user) if found and path != self.path else found

    path = tmp_path / "n1"
    path.mkdir()
    for _ in range(2):
        acquire(path, Owned(path, mode))


@pytest.mark.parametrize(
    ("mode", "owner", "advice"),
    [
        (0o2777, 0, "use a dedicated directory, such as {path}/rafterd"),
        (0o755, 0, f"start it as that user, or {ELSEWHERE}"),
        (0o770, 4321, f"start it as that user, or {ELSEWHERE}"),
    ],
)
def test_a_directory_of_another_user_is_refused_with_the_remedy(
    tmp_path: Path, user: int, mode: int, owner: int, advice: str
) -> None:
    path = tmp_path / "n1"
    path.mkdir()
    with pytest.raises(DataDirectoryError) as refusal:
        acquire(path, Volume(path, mode, owner))
    assert str(refusal.value).endswith(advice.format(path=path, user=user))


@pytest.mark.parametrize("name", [".", "identity", "shards-00001"])
def test_an_inaccessible_directory_is_refused_with_the_remedy(tmp_path: Path, name: str) -> None:
    prepared(tmp_path / "n1")
    path = tmp_path / "n1" / name
    expected = 0o700 if path.is_dir() else 0o600
    path.chmod(expected & 0o500)
    with pytest.raises(DataDirectoryError) as refusal:
        acquire(tmp_path / "n1")
    assert str(refusal.value).endswith(f"expected {expected:04o}: run chmod {expected:o} {path}")
    path.chmod(expected)
    acquire(tmp_path / "n1")


def test_files_of_another_user_are_refused_with_one_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "n1"
    prepared(path)
    before = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: before + 1)
    with pytest.raises(DataDirectoryError) as refusal:
        acquire(path, Volume(path, 0o2770))
    assert str(refusal.value).startswith(f"{path}/lock belongs to user {before}, ")
    roots = " ".join(f"{path}/{name}" for name in ("lock", "identity", "snapshots", "shards-00001"))
    assert str(refusal.value).endswith(f"or run chown -R {before + 1} {roots}")


def test_a_file_system_without_modes_is_refused_as_such(tmp_path: Path) -> None:
    class Modeless(RealFileSystem):
        def change_mode(self, path: Path, mode: int) -> None:
            """Do as FAT does: nothing."""

    path = tmp_path / "n1"
    path.mkdir()
    path.chmod(0o755)
    with pytest.raises(DataDirectoryError, match=r"keeps mode 0755.*mount it with umask=077"):
        DataDirectory.acquire(path, files=Modeless())
