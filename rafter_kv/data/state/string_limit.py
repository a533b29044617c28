"""How long a command may make a string. All replicas must agree, so each log entry has its limit.

Below feature level 4 it is `LEVEL_3_VALUE_BYTES_MAX`. From then on it is the leader's
`client.value_bytes_max`, but at least `STRING_BYTES_DEFAULT`.
"""

from typing import Final

from rafter_core.features import LARGE_REQUESTS_LEVEL
from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX, KeySpace, Siblings

STRING_BYTES_DEFAULT: Final = 64 << 20
"""Part of the state machine: the limit of entries that name none."""
STRING_BYTES_MAX: Final = 512 << 20
"""No setting allows more. It also applies outside of entries."""
BAD_BIT_OFFSET: Final = "-ERR bit offset is not an integer or out of range"


class LimitedStrings(Siblings):
    """Databases with a limit for the commands that run next."""

    __slots__ = ("string_bytes_max",)

    def __init__(self) -> None:
        self.string_bytes_max = STRING_BYTES_MAX


def limit_at(level: int, configured_bytes: int) -> int:
    """Return the limit at a feature level, given the setting or what an entry names."""
    if level < LARGE_REQUESTS_LEVEL:
        return LEVEL_3_VALUE_BYTES_MAX
    return max(configured_bytes, STRING_BYTES_DEFAULT)


def write_limit(keyspace: KeySpace) -> int:
    """Return the length to which a write may extend a string."""
    try:
        databases = keyspace.databases
    except AttributeError:  # a copy outside of any group
        return STRING_BYTES_MAX
    return databases.string_bytes_max if isinstance(databases, LimitedStrings) else STRING_BYTES_MAX


def existing_limit(keyspace: KeySpace) -> int:
    """Return the length that a string may have, perhaps from a time when the setting was higher."""
    return (
        LEVEL_3_VALUE_BYTES_MAX
        if write_limit(keyspace) == LEVEL_3_VALUE_BYTES_MAX
        else STRING_BYTES_MAX
    )
