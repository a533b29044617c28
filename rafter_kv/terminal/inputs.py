"""What a command is given: file names, passwords and environment variables."""

from __future__ import annotations

import codecs
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import click

from rafter_kv.password import PASSWORD_BYTES_MAX

_ARGUMENTS_START: Final = 48 - 3
_ARGUMENTS_END: Final = 49 - 3
"""Field indexes in /proc/self/stat (see proc(5)), counted from the field after the name."""

PASSWORD_FILE_BYTES_MAX: Final = 2 * PASSWORD_BYTES_MAX
"""Enough bytes to detect a file that is too long."""

_LINK = re.compile(r"(.+_)?(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT_\d+_(TCP|UDP|SCTP)(_.+)?|ENV_.+)")


def at_home(name: str) -> str:
    """Expand `~` or `~user`, unless a file has that literal name or the user is unknown.

    A shell replaces it only at the start of a word, so `--config=~/n1.toml`, environment variables
    and configuration files hold it as it was typed.
    """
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


def hide_argument(secret: bytes) -> None:
    """Overwrite a secret in the command line that `ps` shows, where the system allows it.

    It is visible until then, so a file or an environment variable is the better way.
    """
    # Imported here: few runs need it, and it is slow.
    import ctypes

    try:
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        start, end = int(fields[_ARGUMENTS_START]), int(fields[_ARGUMENTS_END])
    except (OSError, ValueError, IndexError):
        return
    if secret and 0 < start < end:
        arguments = ctypes.string_at(start, end - start)
        hidden = arguments.replace(secret, b"*" * len(secret))
        ctypes.memmove(start, hidden, len(hidden))


def password_in(data: bytes) -> bytes:
    """Return the password in a file: its one line, without a byte-order mark or empty lines.

    Raises ValueError, whose message never contains the password.
    """
    line = data.removeprefix(codecs.BOM_UTF8).rstrip(b"\r\n")
    if not 0 < len(line) <= PASSWORD_BYTES_MAX or b"\n" in line or b"\0" in line:
        raise ValueError(
            f"must hold one line of 1 to {PASSWORD_BYTES_MAX} bytes without a zero byte, "
            "saved as UTF-8"
        )
    return line


def is_of_others(name: str, value: str) -> bool:
    """Return whether a variable, without its prefix, is a service link.

    Kubernetes and Docker set these in every container, prefixed with the service's name, which may
    equal the program's.
    """
    if _LINK.fullmatch(name):
        return True
    return (name.endswith("PORT") and "://" in value) or (name == "NAME" and value[:1] == "/")


def misspelt(
    environment: Mapping[str, str], prefix: str, known: Iterable[str]
) -> Iterator[tuple[str, str | None]]:
    """Yield each variable with `prefix` that is not `known`, and the known one nearest to it."""
    names = [name for name in environment if name.startswith(prefix)]
    unknown = sorted(set(names).difference(known := list(known)))
    for name in unknown:
        bare = name.removeprefix(prefix)
        if not is_of_others(bare, environment[name]):
            yield name, _nearest(bare, prefix, known)


def _nearest(bare: str, prefix: str, known: Iterable[str]) -> str | None:
    # Imported here: hardly any run needs it.
    import difflib

    spellings: dict[str, str] = {}
    for name in known:
        own = name.removeprefix(prefix)
        # DATA_DIR, NODE_DATA_DIR and NODE__DATA_DIR all mean the last.
        for spelling in (own.replace("_", ""), own.rpartition("__")[2].replace("_", "")):
            spellings.setdefault(spelling, name)
    near = difflib.get_close_matches(bare.upper().replace("_", ""), spellings, 1, 0.75)
    return spellings[near[0]] if near else None
