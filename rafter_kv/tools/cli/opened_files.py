"""The files that commands read and write: by name, by address, or `-` for a pipe."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, BinaryIO, Final, NoReturn

import click

from rafter_kv.terminal.inputs import FileName
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.backup.file_store import file_store, is_folder, is_remote, split_location

EXIT_ERROR: Final = 1


class Location(FileName):
    """The type of arguments that name a file or a folder, or are an address such as `s3://…`."""

    def convert(
        self,
        value: str | os.PathLike[str],
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> Any:  # noqa: ANN401 - its type is that of `path_type`, as in click
        """Accept a URL unchecked; it is checked when opened."""
        if is_remote(os.fspath(value)):
            return os.fspath(value)
        return super().convert(value, param, ctx)


def fail(message: str, exit_code: int = EXIT_ERROR) -> NoReturn:
    """Print `message` to standard error and end the process with `exit_code`."""
    complain(f"Error: {message}")
    raise click.exceptions.Exit(exit_code)


def is_archive(name: str) -> bool:
    """Return whether a name refers to a directory, not a file or pipe."""
    try:
        return is_folder(name)
    except OSError as error:
        fail(f"{printable(name)} cannot be read: {error.strerror}")


@contextmanager
def opened_input(name: str) -> Iterator[tuple[BinaryIO, int | None]]:
    """Open a file, and yield its length too if it is seekable."""
    if name == "-" and sys.stdin is None:
        fail("standard input is closed")
    try:
        opened = _open_input(name)
    except OSError as error:
        fail(f"{printable(name)} cannot be read: {error.strerror}")
    with opened:
        if is_remote(name):
            size_bytes = opened.seek(0, os.SEEK_END)
            opened.seek(0)
            yield opened, size_bytes
            return
        status = os.fstat(opened.fileno())
        yield opened, status.st_size if stat.S_ISREG(status.st_mode) else None


def _open_input(name: str) -> BinaryIO:
    if is_remote(name):
        folder, last = split_location(name)
        return file_store(folder).read(last)
    # Unbuffered, so that piped data is imported as it arrives.
    is_input = name == "-"
    return open(0 if is_input else name, "rb", buffering=0, closefd=not is_input)


@contextmanager
def opened_output(name: str, expected_bytes: int = 0) -> Iterator[BinaryIO]:
    """Open a file that durably gets its name when the block ends without an error."""
    if name == "-":
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    try:
        if os.path.exists(name) and not os.path.isfile(name):
            with open(name, "wb") as file:  # a device or a pipe
                yield file
            return
        folder, last = split_location(name)
        with file_store(folder).write(last, expected_bytes=expected_bytes) as file:
            yield file
    except OSError as error:
        fail(f"{printable(name)} cannot be written: {error.strerror}")
