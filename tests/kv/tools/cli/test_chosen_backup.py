"""Which backup of a folder the commands use."""

from pathlib import Path

import click
import pytest

from rafter_kv.tools.backup.file_store import file_store
from rafter_kv.tools.backup.retention import dated_name
from rafter_kv.tools.cli.chosen_backup import chosen_backup
from tests.kv.tools.backup.backups import put_backup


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
    put_backup(file_store(folder), dated_name(5000), "other")
    chosen_backup(folder)
    assert "backups of 2 clusters" in capsys.readouterr().err
