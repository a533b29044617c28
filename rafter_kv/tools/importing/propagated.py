"""Translates the commands that Redis writes to replicas and append-only files."""

from __future__ import annotations

import re
from typing import Final

from rafter_kv.data.command_spec import CommandSpec
from rafter_kv.data.commands.stream_producers import request_of
from rafter_kv.data.commands.table import DATA_COMMANDS

_WITHOUT_DATA: Final = frozenset(b"MULTI EXEC PING REPLCONF PUBLISH SPUBLISH SCRIPT".split())
_DROPPED_OPTIONS: Final = {b"KEEPREF": 1, b"LIMIT": 2, b"IDMPAUTO": 2, b"IDMP": 3}
"""Options of XADD and XTRIM that no longer apply once Redis has chosen the ID, with lengths."""
_ABOUT_INDEXES: Final = re.compile(rb"_?FT\._?(CREATE|ALTER|DROP|ALIAS|SYN|DICT|RESTORE)\w*")
"""Includes the internal forms that RediSearch propagates, such as FT._CREATEIFNX."""


def translated(command: list[bytes]) -> list[list[bytes]]:
    """Return commands with the same effect on the data, their names in upper case."""
    name = command[0] = command[0].upper()
    if name in _WITHOUT_DATA:
        return []
    if name in (b"XADD", b"XTRIM"):
        return _without_stream_options(command)
    if name == b"MSETEX" and len(command) > 1 and command[1].isdigit():
        end = min(2 + 2 * int(command[1]), len(command))
        # Of repeated options, Redis makes only the last absolute.
        expiry = [word for word in command[end:] if word.upper() not in (b"NX", b"XX")][-2:]
        return [[b"SET", *command[at : at + 2], *expiry] for at in range(2, end, 2)]
    return [command]


def _without_stream_options(command: list[bytes]) -> list[list[bytes]]:
    kept, at = command[:2], 2
    request: list[bytes] = []
    while at < len(command):
        word = command[at].upper()
        if word in _DROPPED_OPTIONS:
            if word.startswith(b"IDMP"):
                request = command[at + 1 : at + _DROPPED_OPTIONS[word]]
            at += _DROPPED_OPTIONS[word]
            continue
        if word in (b"MAXLEN", b"MINID"):
            length = 3 if command[at + 1 : at + 2] in ([b"="], [b"~"]) else 2
        elif word in (b"NOMKSTREAM", b"DELREF", b"ACKED"):
            length = 1
        else:
            break
        kept += command[at : at + length]
        at += length
    key, entry, fields = command[1:2], command[at:], command[at + 1 :]
    if not request or not fields or len(fields) % 2:
        return [kept + entry]
    if entry[0] == b"*":  # Redis has chosen no ID: it knew the request, and changed nothing
        return []
    name = request[1] if len(request) > 1 else request_of(fields)
    trimming = [word for word in kept[2:] if word.upper() != b"NOMKSTREAM"]
    # XIDMPRECORD needs the entry, which the trimming may remove.
    commands = [[b"XADD", *key, *entry], [b"XIDMPRECORD", *key, request[0], name, entry[0]]]
    if any(word.upper() in (b"MAXLEN", b"MINID") for word in trimming):
        commands.append([b"XTRIM", *key, *trimming])
    return commands


def is_about_indexes(command: list[bytes]) -> bool:
    """Return whether a translated command changes the definitions of search indexes."""
    return _ABOUT_INDEXES.fullmatch(command[0]) is not None


def drops_documents(command: list[bytes]) -> bool:
    """Return whether a command that `is_about_indexes` also deletes keys that it does not name."""
    options = {word.upper() for word in command[2:]}
    if b"DROP" not in command[0] or options & {b"KEEPDOCS", b"_FORCEKEEPDOCS"}:
        return False
    return b"DD" in options or b"DROPINDEX" not in command[0]  # FT.DROP does so by default


def spec_of(command: list[bytes]) -> CommandSpec | None:
    """Return the declaration of a translated command; None if rafter cannot execute it."""
    spec = DATA_COMMANDS.get(command[0])
    if spec is None and len(command) > 1:
        spec = DATA_COMMANDS.get(b"%b|%b" % (command[0], command[1].upper()))
    return spec if spec is not None and spec.accepts(len(command)) else None
