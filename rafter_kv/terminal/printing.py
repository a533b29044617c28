"""Print to terminals and pipes: escape control characters, and end cleanly when output fails.

The disk may be full, or the reader of a pipe gone (`| head`), before a command has printed
everything. The command then ends with exit code 1, and prints the reason to standard error unless
it is a closed pipe.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import sys
from collections.abc import Iterator
from typing import Any, Final, TextIO

import click

EXIT_OUTPUT: Final = 1

_SHORT_HELP: Final = re.compile(r"-h\w*")


def printable(text: str) -> str:
    r"""Return text as one line, with control characters escaped as \n, \x1b and so on.

    Backslashes are not escaped.
    """
    if text.isprintable():
        return text
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode()
        for character in text
    )


def complain(message: str) -> None:
    """Print a line to standard error, ignoring write errors."""
    try:
        click.echo(message, err=True)
    except OSError:
        _discard(sys.stderr)


def announce(text: str) -> None:
    """Print a notice to standard output, ignoring write errors."""
    try:
        click.echo(text, nl=False)
    except OSError:
        _discard(sys.stdout)


def _discard(stream: TextIO | None) -> None:
    """Discard a stream's buffered output, or the interpreter would report an error at exit."""
    if stream is None:
        return
    with contextlib.suppress(OSError):  # a stream of a test has no descriptor
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, stream.fileno())
        os.close(null)


@contextlib.contextmanager
def _told_in_one_line() -> Iterator[None]:
    """Exit with a one-line message if writing or flushing standard output fails.

    The enclosed code must handle its other OSErrors itself.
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
    """A click group that reports output errors in one line, and escapes echoed input."""

    only_prints = True
    """Whether its commands do nothing with files that could fail in the same way."""
    host_advice = ""
    """In the top group: what to type instead of `-h HOST`."""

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

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Refuse `-h HOST`, the habit of redis-cli, which would print help and report success."""
        if self.host_advice and not ctx.resilient_parsing:
            mistake = _help_with_value(ctx, args)
            if mistake is not None:
                text = f"{mistake}: -h prints help, and takes no value. {self.host_advice}"
                raise click.UsageError(text, ctx)
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> object:
        if not self.only_prints:
            return super().invoke(ctx)
        with _told_in_one_line():
            return super().invoke(ctx)


def _help_with_value(ctx: click.Context, args: list[str]) -> str | None:
    """Return `-hWORD`, or `-h` and a later word that is no command, option or option's value."""
    if not any(map(_SHORT_HELP.fullmatch, args)):
        return None
    command, with_value, has_help = ctx.command, _options_with_value(ctx.command), False
    words = iter(args)
    for word in words:
        if word == "--" and not has_help:
            break
        if word in with_value:
            next(words, None)
        elif word == "-h":
            has_help = True
        elif _SHORT_HELP.fullmatch(word):
            return word
        elif isinstance(command, click.Group) and (inner := command.get_command(ctx, word)):
            command = inner
        elif has_help and not word.startswith("-"):
            return f"-h {word}"
    return None


def _options_with_value(command: click.Command) -> set[str]:
    """Return the names of the options that take a value, in a command and its subcommands."""
    options = [each for each in command.params if isinstance(each, click.Option)]
    names = {name for each in options if not (each.is_flag or each.count) for name in each.opts}
    inner = command.commands.values() if isinstance(command, click.Group) else ()
    return names.union(*map(_options_with_value, inner))
