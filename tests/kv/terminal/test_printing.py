"""What commands print, through a real process where the output itself is at stake."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from rafter_kv.terminal.printing import printable

PROGRAM = """
import sys
import click
from rafter_kv.terminal.printing import PrintingGroup, announce, complain

@click.group(cls=PrintingGroup)
def program():
    pass

@program.command()
@click.argument("count", type=int)
def count(count):
    for number in range(count):
        sys.stdout.write(f"{number}\\n")

@program.command()
def go():
    announce("here\\n")
    complain("there")
    sys.exit(7)

program(prog_name="program")
"""
FULL = "/dev/full"


def run(*arguments: str, **streams: object) -> subprocess.CompletedProcess[str]:
    given = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | streams
    return subprocess.run(  # type: ignore[call-overload,no-any-return]
        [sys.executable, "-c", PROGRAM, *arguments],
        text=True,
        check=False,
        cwd=Path(__file__).parents[3],
        timeout=60,
        **given,
    )


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [["--help"], ["count", "3"], ["count", "100000"]])
def test_a_full_disk_ends_a_command_with_one_line(arguments: list[str]) -> None:
    with open(FULL, "wb") as full:
        done = run(*arguments, stdout=full)
    assert (done.returncode, done.stderr) == (
        1,
        "Error: cannot write to standard output: No space left on device\n",
    )


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [["--help"], ["count", "3"], ["count", "100000"]])
def test_a_closed_pipe_ends_a_command_silently(arguments: list[str]) -> None:
    ours, theirs = os.pipe()
    os.close(ours)
    done = run(*arguments, stdout=theirs)
    os.close(theirs)
    assert (done.returncode, done.stderr) == (1, "")


@pytest.mark.slow
def test_a_failure_to_print_a_notice_changes_no_exit_code() -> None:
    assert run("go").stdout == "here\n"
    with open(FULL, "wb") as full:
        assert run("go", stdout=full, stderr=full).returncode == 7


@pytest.mark.slow
def test_what_was_typed_is_repeated_as_text() -> None:
    done = run("count", "\x1b[31mred")
    assert done.returncode == 2
    assert "'\\x1b[31mred' is not a valid integer" in done.stderr
    assert "\x1b" not in run("\x1b[31mred").stderr


def test_printable_text_is_one_line_without_control_characters() -> None:
    assert printable("größe \\ [bold]") == "größe \\ [bold]"
    assert printable("a\x1b[31m\n\x9b\u202e\udcff") == r"a\x1b[31m\n\x9b\u202e\udcff"
