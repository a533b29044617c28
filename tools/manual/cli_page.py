"""Generates the command-line reference from the help of `rafterd` and `rafter-cli`."""

from __future__ import annotations

import inspect
import re
from collections import Counter
from collections.abc import Iterable, Iterator

import click

from rafter_kv.tools.cli.commands import cli
from rafterd.main import main

PROGRAMS = {"rafterd": main, "rafter-cli": cli}
BEGIN = """\
# Command-line reference

`rafterd` runs a node and works on its files. `rafter-cli` is the client and administration tool.
Results go to standard output, and diagnostics to standard error. `--help` also gives the range of
each number.
"""

Option = tuple[str, str]
"""An option with its argument, and its help."""


def commands(name: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    """Yield a command and all its subcommands, with their full names."""
    yield name, command
    if isinstance(command, click.Group):
        for word, child in sorted(
            command.commands.items(), key=lambda each: (not each[1].hidden, each[0])
        ):
            yield from commands(f"{name} {word}", child)


def options(command: click.Command) -> list[Option]:
    """Return each option and its help. The options common to rafter-cli are listed only there."""
    common = set() if command is cli else {option.name for option in cli.params} - {"version"}
    return [
        (re.sub(r"(INTEGER|FLOAT)( RANGE)?", "N", record[0]), _without_range(record[1]))
        for option in command.params
        if isinstance(option, click.Option) and (option.expose_value or option.name not in common)
        if (record := option.get_help_record(click.Context(command)))
    ]


def page() -> Iterator[str]:
    """Yield the parts of the page."""
    yield BEGIN
    for name, program in PROGRAMS.items():
        found = [*commands(name, program)]
        uses = Counter(option for _, command in found for option in options(command))
        shared = [option for option, count in uses.items() if count > 1]
        for full_name, command in found:
            yield from _section(full_name, command, shared)
            if command is program:
                yield "Several commands below take these options:\n"
                yield _list(shared)


def _section(name: str, command: click.Command, shared: list[Option]) -> Iterator[str]:
    """Yield the help of a command. It only names its `shared` options."""
    own = [option for option in options(command) if option not in shared]
    if not command.hidden:  # a hidden command is the default of its group, and adds options
        pieces = command.collect_usage_pieces(click.Context(command))
        words = [
            option if "required]" in text else f"[{option}]"
            for option, text in options(command)
            if (option, text) in shared
        ]
        words += [piece for piece in pieces if piece != "[OPTIONS]"]
        texts = (inspect.cleandoc(text) for text in (command.help, command.epilog) if text)
        yield f"{'###' if ' ' in name else '##'} {name}\n"
        if words and words != ["COMMAND [ARGS]..."]:
            yield f"`{name} {' '.join(words)}`\n"
        yield _escaped("\n\n".join(texts)) + "\n"
    if own:
        yield _list(own)


def _list(rows: Iterable[Option]) -> str:
    return "".join(f"- `{option}`: {_escaped(text)}\n" for option, text in rows)


def _without_range(text: str) -> str:
    text = re.sub(r"(; )?[\d.<=]*x[<>]=?[\d.]+", "", text)
    return text.replace("[; ", "[").replace("  []", "").replace("  [", " [")


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\")
