"""Expands `~` in file names, as a shell does.

A shell replaces it only at the start of a word, so `--config=~/n1.toml`, environment variables and
configuration files hold it as it was typed.
"""

from __future__ import annotations

import os
from typing import Any

import click


def at_home(name: str) -> str:
    """Expand `~` or `~user`, unless a file has that literal name or the user is unknown."""
    if not name.startswith("~") or os.path.lexists(name):
        return name
    return os.path.expanduser(name)


class FileName(click.Path):
    """The type of options and arguments that name files."""

    def convert(
        self,
        value: str | os.PathLike[str],
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> Any:  # noqa: ANN401 - its type is that of `path_type`, as in click
        return super().convert(at_home(os.fspath(value)), param, ctx)
