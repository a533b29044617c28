"""Print to terminals and pipes: escape control characters, and end cleanly when output fails.

The disk may be full, or the reader of a pipe gone (`| head`), before a command has printed
everything. The command then ends with exit code 1, and prints the reason to standard error unless
it is a closed pipe.
"""

from __future__ import annotations

import contextlib
import errno
import os
import sys
from collections.abc import Iterator
from typing import Any, Final, TextIO

import click

EXIT_OUTPUT: Final = 1


def printable(text: str) -> str:
    r"""Return text in one line that no terminal obeys: other characters stand as \n, \x1b, ….

    A backslash stays as it is.
    """
    if text.isprintable():
        return text
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode()
        for character in text
    )


def complain(message: str) -> None:
    """Print a line to standard error; where that is not possible, the exit code has to do."""
    try:
        click.echo(message, err=True)
    except OSError:
        _discard(sys.stderr)


def announce(text: str) -> None:
    """Print what is good to know to standard output; a program goes on where that is broken."""
    try:
        click.echo(text, nl=False)
    except OSError:
        _discard(sys.stdout)


def _discard(stream: TextIO | None) -> None:
    """Let go what still waits in a stream: the interpreter would complain of it at its end."""
    if stream is None:
        return
    with contextlib.suppress(OSError):  # a stream of a test has no descriptor
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, stream.fileno())
        os.close(null)


@contextlib.contextmanager
def _told_in_one_line() -> Iterator[None]:
    """End the process if standard output takes no more, also of what was printed and still waits.

    What is done within turns its other OSErrors into errors of its own.
    """
    try:
        try:
            yield
        except click.UsageError as error:
            typed = error.format_message()  # it repeats what was typed
            shown = "\n".join(map(printable, typed.split("\n")))
            if shown == typed:
                raise
            raise click.UsageError(shown, error.ctx) from error
        finally:
            if sys.stdout is not None:
                sys.stdout.flush()
    except OSError as error:
        _discard(sys.stdout)
        if error.errno != errno.EPIPE:
            complain(f"Error: cannot write to standard output: {error.strerror}")
        sys.exit(EXIT_OUTPUT)


class PrintingGroup(click.Group):
    """Commands that tell an error of the output in one line, and print what was typed as text."""

    only_prints = True
    """Whether its commands do nothing with files that could fail in the same way."""

    def make_context(
        self,
        info_name: str | None,
        args: list[str],
        parent: click.Context | None = None,
        **extra: Any,  # noqa: ANN401 - as in click
    ) -> click.Context:
        """Read the arguments, which may print a help text."""
        with _told_in_one_line():
            return super().make_context(info_name, args, parent, **extra)

    def invoke(self, ctx: click.Context) -> object:
        """Run the command."""
        if not self.only_prints:
            return super().invoke(ctx)
        with _told_in_one_line():
            return super().invoke(ctx)
