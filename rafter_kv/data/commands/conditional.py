"""Conditions on the value of a string, and commands about them: DELIFEQ, DELEX, DIGEST.

They replace common scripts, such as releasing a lock. IFEQ and DELIFEQ come from Valkey 9, the
others from Redis 8.4.
"""

from __future__ import annotations

from typing import Final

from xxhash import xxh3_64_hexdigest

from rafter_kv.data.commands.arguments import VALUE_CONDITIONS
from rafter_kv.data.commands.declare import READ_FAST, WRITE_FAST, data_commands
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import SYNTAX_ERROR, Arguments, CommandError, Result

_DIGEST_CHARACTERS: Final = 16
_BAD_DIGEST: Final = "-ERR {} digest must be exactly 16 hexadecimal characters"
_NO_STRING: Final = "-ERR Key should be of string type if conditions are specified"

command: Final = data_commands(group="string")


def is_met(condition: bytes, expected: bytes, value: bytes | None) -> bool:
    """Return whether a value, None if missing, meets a condition.

    Raises CommandError for an invalid digest.
    """
    if condition in (b"IFDEQ", b"IFDNE"):
        if len(expected) != _DIGEST_CHARACTERS:
            raise CommandError(_BAD_DIGEST.format(condition.decode()))
        expected = expected.lower()
        if value is not None:
            value = digest_of(value)
    return (value == expected) == (condition in (b"IFEQ", b"IFDEQ"))


def digest_of(value: bytes) -> bytes:
    """Return the digest of a string, in hexadecimal digits."""
    return xxh3_64_hexdigest(value).encode()


@command(b"DELIFEQ", 3, WRITE_FAST, "8.4.0", "Deletes a key if it has the given value.")
def delifeq(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """DELIFEQ key value."""
    key = arguments[1]
    if keyspace.take_string(key, now_ms) != arguments[2]:
        return 0
    keyspace.remove(key)
    return 1


@command(b"DELEX", -2, WRITE_FAST, "8.4.0",
         "Deletes a key, with an optional condition on its value or digest.",
         "O(1) for IFEQ and IFNE, O(N) for IFDEQ and IFDNE where N is the length of the value.",
)  # fmt: skip
def delex(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]."""
    key, *condition = arguments[1:]
    value = keyspace.joined(key, keyspace.take(key, now_ms))
    if condition:
        if len(condition) != 2 or condition[0].upper() not in VALUE_CONDITIONS:
            return SYNTAX_ERROR
        if value is not None and not isinstance(value, bytes):
            return _NO_STRING
        if not is_met(condition[0].upper(), condition[1], value):
            return 0
    return int(value is not None and keyspace.remove(key))


@command(b"DIGEST", 2, READ_FAST, "8.4.0", "Returns the XXH3 digest of the value of a key.",
         "O(N) where N is the length of the value.")  # fmt: skip
def digest(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """DIGEST key."""
    value = keyspace.get(arguments[1], now_ms)
    return None if value is None else digest_of(value)
