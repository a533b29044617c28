"""Parses the shebang line of a script or library, such as `#!lua flags=no-writes`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from rafter_kv.results import CommandError, printable

FLAGS: Final = (b"no-writes", b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys")
"""In the order in which FUNCTION LIST names them."""
_NAME: Final = re.compile(rb"\w+", re.ASCII)


class Script(NamedTuple):
    """A script's source without its shebang line. `flags` is None if it had none."""

    code: bytes
    flags: frozenset[bytes] | None


def read_script(source: bytes) -> Script:
    """Split the source of a script. Raises CommandError."""
    if not source.startswith(b"#!"):
        return Script(source, None)
    line, newline, rest = source.partition(b"\n")
    if not newline:
        raise CommandError("-ERR Invalid script shebang")
    engine, *options = line.split()
    if engine != b"#!lua":
        raise CommandError(f"-ERR Unexpected engine in script shebang: {printable(engine)}")
    flags: set[bytes] = set()
    for option in options:
        if not option.startswith(b"flags="):
            raise CommandError(f"-ERR Unknown lua shebang option: {printable(option)}")
        flags.update(_checked(option[6:].split(b",")))
    return Script(b"\n" + rest, frozenset(flags))


def _checked(flags: Iterable[bytes]) -> Iterable[bytes]:
    for flag in flags:
        if flag not in FLAGS:
            raise CommandError(f"-ERR Unexpected flag in script shebang: {printable(flag)}")
        yield flag


class LibrarySource(NamedTuple):
    """The name of a library, and its source without the first line."""

    name: bytes
    code: bytes


def read_library(source: bytes) -> LibrarySource:
    """Split the source of a library. Raises CommandError."""
    if not source.startswith(b"#!"):
        raise CommandError("-ERR Missing library metadata")
    line, newline, rest = source.partition(b"\n")
    if not newline:
        raise CommandError("-ERR Invalid library metadata")
    engine, *options = line.split()
    name: bytes | None = None
    for option in options:
        if not option.lower().startswith(b"name="):
            raise CommandError(f"-ERR Invalid metadata value given: {printable(option)}")
        if name is not None:
            raise CommandError(
                "-ERR Invalid metadata value, name argument was given multiple times"
            )
        name = option[5:]
    if name is None:
        raise CommandError("-ERR Library name was not given")
    if not _NAME.fullmatch(name):
        raise CommandError(
            "-ERR Library names can only contain letters, numbers, or underscores(_) "
            "and must be at least one character long"
        )
    if engine.lower() != b"#!lua":
        raise CommandError(f"-ERR Engine '{printable(engine[2:])}' not found")
    return LibrarySource(name, b"\n" + rest)
