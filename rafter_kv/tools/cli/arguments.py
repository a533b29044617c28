"""Distinguishes options from keys and values that begin with '-'.

`-5`, `- item` and `-----BEGIN` are text in any position. Text that looks like an option must follow
`--`.
"""

from __future__ import annotations

import re
from typing import Final

import click

_OPTION: Final = re.compile(r"-[A-Za-z]\w*|--[A-Za-z][\w-]*(=.*)?", re.DOTALL)


class TextCommand(click.Command):
    """A command whose arguments may be any text."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Move the arguments after a `--`, so that none is parsed as an option."""
        options: list[str] = []
        arguments: list[str] = []
        with_value = self._options_with_value(ctx)
        rest = iter(args)
        for argument in rest:
            if argument == "--":
                arguments += rest
            elif _OPTION.fullmatch(argument) is None:
                arguments.append(argument)
            else:
                options.append(argument)
                if _awaits_value(argument, with_value):
                    value = next(rest, None)
                    if value is None:
                        return super().parse_args(ctx, options)  # says that it is missing
                    options.append(value)
        try:
            return super().parse_args(ctx, [*options, "--", *arguments])
        except click.NoSuchOption as error:
            hint = "put '--' before arguments that start with '-'"
            raise click.UsageError(f"{error.format_message()} ({hint})", ctx) from error

    def _options_with_value(self, ctx: click.Context) -> frozenset[str]:
        return frozenset(
            name
            for parameter in self.get_params(ctx)
            if isinstance(parameter, click.Option) and not (parameter.is_flag or parameter.count)
            for name in parameter.opts
        )


def _awaits_value(argument: str, with_value: frozenset[str]) -> bool:
    """Whether an option's value is the next argument, as in `--ttl 5` and `-xo json`."""
    if argument.startswith("--"):
        return argument in with_value
    for place, letter in enumerate(argument[1:], start=2):
        if f"-{letter}" in with_value:
            return place == len(argument)
    return False
