"""The commands that open files have tests of their own; here is what they have in common."""

from __future__ import annotations

from pathlib import Path

import click
import pytest

from rafter_kv.tools.cli.opened_files import Location, opened_input, opened_output


def test_a_url_is_accepted_unchanged_and_a_path_must_exist(tmp_path: Path) -> None:
    kind = Location(exists=True, dir_okay=False)
    assert kind.convert("s3://bucket/~/key", None, None) == "s3://bucket/~/key"
    with pytest.raises(click.BadParameter, match="does not exist"):
        kind.convert(str(tmp_path / "file"), None, None)


def test_a_file_that_is_written_can_be_read_with_its_length(tmp_path: Path) -> None:
    name = str(tmp_path / "file")
    with opened_output(name) as file:
        file.write(b"content")
    with opened_input(name) as (opened, size_bytes):
        assert (opened.read(), size_bytes) == (b"content", 7)


def test_what_cannot_be_opened_ends_the_command(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    name = str(tmp_path / "nowhere" / "file")
    for opened in (opened_input(name), opened_output(name)):
        with pytest.raises(click.exceptions.Exit), opened:
            pass
    assert capsys.readouterr().err == (
        f"Error: {name} cannot be read: No such file or directory\n"
        f"Error: {name} cannot be written: No such file or directory\n"
    )
