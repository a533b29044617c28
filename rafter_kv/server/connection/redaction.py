"""Removes passwords from the commands that SLOWLOG and MONITOR show.

Failed commands are shown too. So arguments that cannot be parsed are treated as secret.
"""

import re
from collections.abc import Mapping
from typing import Final

from rafter_kv.data.state.databases import split_database
from rafter_kv.results import Arguments
from rafter_kv.server.commands.migrate import LOGIN_OPTIONS

_REDACTED: Final = b"(redacted)"
_PARSED_MAX: Final = 256
"""Options and nested commands beyond this position count as secret, which bounds the pause."""
_SECRET_PARAMETER: Final = re.compile(rb"pass|auth|secret|user", re.IGNORECASE)
"""Includes the parameters of Redis and Valkey that are refused here, such as `masterauth`."""
_LOGIN_OPTION: Final = re.compile(rb"\Aauth2?\Z", re.IGNORECASE)
_HELLO_OPTIONS: Final = {b"AUTH": 2, b"SETNAME": 1}
_MIGRATE_OPTIONS: Final = {**LOGIN_OPTIONS, b"COPY": 0, b"REPLACE": 0, b"KEYS": 0}
_INNER_COMMAND: Final[dict[tuple[bytes, ...], int]] = {
    (b"ACL", b"DRYRUN"): 3,
    (b"COMMAND", b"GETKEYS"): 2,
    (b"COMMAND", b"GETKEYSANDFLAGS"): 2,
}
"""Commands that take another command, with its position."""


def without_secrets(request: list[bytes]) -> Arguments:
    """Return a request without its passwords and its database prefix."""
    _, command = split_database(request)
    at = 0
    while distance := _INNER_COMMAND.get(tuple(map(bytes.upper, command[at : at + 2]))):
        at += distance
        if at > _PARSED_MAX:
            return _redact_from(command, at)
    return [*command[:at], *_redacted(command[at:])] if at else _redacted(command)


def _redacted(command: Arguments) -> Arguments:
    if len(command) < 2:
        return command
    match command[0].upper():
        case b"AUTH":
            return _redact_from(command, 1)
        case b"ACL" if len(command) > 2:
            lacks_name = command[2].startswith((b">", b"<", b"#", b"!"))
            return _redact_from(command, 2 if lacks_name else 3)
        case b"CONFIG" | b"SENTINEL" if command[1].upper() != b"GET":
            return _redact_after(command, _SECRET_PARAMETER)
        case b"HELLO":
            return _redact_options(command, 2 if command[1].isdigit() else 1, _HELLO_OPTIONS)
        case b"MIGRATE":
            has_numbers = all(word.lstrip(b"-").isdigit() for word in command[4:6])
            return _redact_options(command, 6 if has_numbers else 4, _MIGRATE_OPTIONS)
    return command


def _redact_from(words: Arguments, first: int) -> Arguments:
    return [*words[:first], *[_REDACTED] * (len(words) - first)]


def _redact_after(words: Arguments, pattern: re.Pattern[bytes]) -> Arguments:
    ends = (at + 1 for at, word in enumerate(words[:_PARSED_MAX]) if pattern.search(word))
    return _redact_from(words, next(ends, _PARSED_MAX))


def _redact_options(command: Arguments, first: int, value_counts: Mapping[bytes, int]) -> Arguments:
    """Redact the values of AUTH and AUTH2, and everything from the first unknown option on."""
    shown, at = [*command], first
    while at < min(len(shown), _PARSED_MAX) and (option := shown[at].upper()) in value_counts:
        if option == b"KEYS":
            return [*shown[:at], *_redact_after(shown[at:], _LOGIN_OPTION)]
        end = at + 1 + value_counts[option]
        if _LOGIN_OPTION.search(option):
            shown[at:end] = _redact_from(shown[at:end], 1)
        at = end
    return _redact_from(shown, at)
