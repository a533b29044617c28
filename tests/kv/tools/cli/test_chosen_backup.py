"""Which backup of a folder the commands use."""

from pathlib import Path

import click
import pytest

from rafter_kv.tools.archive.archive_folder import chunk_name, copy_name
from rafter_kv.tools.archive.retention import dated_name
from rafter_kv.tools.backup.backup_file import BackupWriter, Header, Totals
from rafter_kv.tools.backup.file_store import file_store
from rafter_kv.tools.cli.chosen_backup import Purpose, chosen_backup
from tests.kv.tools.backup.backups import put_backup
from tests.kv.tools.cli.kit import run
from tests.kv.tools.cli.logged_cluster import LoggedCluster


def test_a_folder_stands_for_its_last_backup_until_a_time(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = str(tmp_path)
    for moment_ms, nodes in ((1000, "ab"), (2000, "bc"), (3000, "cd")):
        put_backup(file_store(folder), dated_name(moment_ms), *nodes)
    (tmp_path / f"{dated_name(4000)}.partial").touch()
    for to_ms, moment_ms in ((None, 3000), (2999, 2000), (1000, 1000)):
        file = str(tmp_path / dated_name(moment_ms))
        assert chosen_backup(folder, to_ms) == (file, None)
        assert capsys.readouterr() == ("", f"Using {file}\n")
    with pytest.raises(click.exceptions.Exit):
        chosen_backup(folder, 999)
    assert "begin at" in capsys.readouterr().err


def test_a_backup_from_later_in_the_same_second_is_not_chosen(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for moment_ms in (1500, 5900):
        with (tmp_path / dated_name(moment_ms)).open("wb") as file:
            BackupWriter(file, Header(moment_ms, 0, "0.1.0")).finish(Totals(0))
    (tmp_path / dated_name(7000)).touch()  # damage must be reported, not skipped
    for to_ms, moment_ms in ((5000, 1500), (5899, 1500), (5900, 5900), (7000, 7000)):
        assert chosen_backup(str(tmp_path), to_ms).name.endswith(dated_name(moment_ms))
    with pytest.raises(click.exceptions.Exit):
        chosen_backup(str(tmp_path), 1499)
    assert "begin at 1970-01-01 00:00:01.500 UTC" in capsys.readouterr().err


def test_backups_cover_the_times_that_an_archive_lacks(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = str(tmp_path)
    for name in (dated_name(1000), chunk_name(3000), dated_name(5000), chunk_name(9000)):
        (tmp_path / name).touch()
    assert chosen_backup(folder, 2999) == (str(tmp_path / dated_name(1000)), None)
    for to_ms in (999, 3000, None):
        assert chosen_backup(folder, to_ms) == (folder, 9000)


@pytest.mark.parametrize("to_ms", [None, 6000])
def test_an_archive_is_not_restored_unasked_beside_a_newer_backup(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], to_ms: int | None
) -> None:
    folder, file = str(tmp_path), str(tmp_path / dated_name(5000))
    for name in (chunk_name(3000), dated_name(5000)):
        (tmp_path / name).touch()
    with pytest.raises(click.exceptions.Exit):
        chosen_backup(folder, to_ms)
    assert capsys.readouterr().err.splitlines()[1:] == [
        f"  {folder} --to '1970-01-01 00:00:03.000 UTC'  (the archive)",
        f"  {file}  (0 bytes)",
    ]
    assert chosen_backup(folder, 3000) == (folder, 3000)
    assert chosen_backup(folder, None, Purpose.DRILL) == (file, None)


def test_a_backup_does_not_hide_an_archive_without_restore_points(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = str(tmp_path / put_backup(file_store(str(tmp_path)), dated_name(1000)))
    (tmp_path / copy_name(2000, 1)).touch()
    with pytest.raises(click.exceptions.Exit):
        chosen_backup(str(tmp_path))
    assert file in capsys.readouterr().err
    assert chosen_backup(str(tmp_path), None, Purpose.DRILL).name == file


@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize("lost", [("ab", "bc"), ("", "")], ids=["named", "unnamed"])
def test_among_several_clusters_the_operator_chooses(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], purpose: Purpose, lost: tuple[str, str]
) -> None:
    for moment_ms, nodes in ((1000, lost[0]), (2000, "x"), (3000, lost[1]), (4000, "x")):
        put_backup(file_store(str(tmp_path)), dated_name(moment_ms), *nodes)
    with pytest.raises(click.exceptions.Exit):
        chosen_backup(str(tmp_path), None, purpose)
    choices = [line.split()[0] for line in capsys.readouterr().err.splitlines()[1:]]
    assert choices == [str(tmp_path / dated_name(moment_ms)) for moment_ms in (3000, 4000)]
    assert chosen_backup(str(tmp_path), 3999, purpose).name == choices[0]


@pytest.mark.slow
@pytest.mark.parametrize("backup_ms", [1000, 2_000_000_000_000], ids=["older", "newer"])
def test_an_archive_and_a_backup_of_different_clusters_need_a_choice_and_are_both_verified(
    cluster: LoggedCluster, tmp_path: Path, backup_ms: int
) -> None:
    cluster.write(1, b"SET a 1")
    assert run(cluster, "archive", str(tmp_path), "--once").returncode == 0
    file = tmp_path / put_backup(file_store(str(tmp_path)), dated_name(backup_ms), "other")
    for command in (["restore"], ["backup", "drill"]):
        done = run(cluster, *command, str(tmp_path))
        assert done.returncode == 1
        assert file.name.encode() in done.stderr
        assert b"(the archive)" in done.stderr
    assert run(cluster, "backup", "verify", str(tmp_path)).returncode == 0
    file.write_bytes(file.read_bytes()[:-1])
    assert run(cluster, "backup", "verify", str(tmp_path)).returncode == 1


def test_a_successor_is_not_restored_unasked_beside_unreadable_backups(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / dated_name(1000)).write_bytes(b"damaged")
    file = str(tmp_path / put_backup(file_store(str(tmp_path)), dated_name(2000), "successor"))
    with pytest.raises(click.exceptions.Exit):
        chosen_backup(str(tmp_path))
    assert capsys.readouterr().err.splitlines()[1].split()[0] == file
    assert chosen_backup(str(tmp_path), None, Purpose.DRILL).name == file
