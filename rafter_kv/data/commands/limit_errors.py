"""Errors for requests that Redis would execute, but that exceed a limit of rafter.

Each begins with the text that Redis has for its own limit, and then names ours. Sessions keep the
replies of logged commands, so entries below LIMIT_TEXTS_LEVEL still get only the text of Redis.
"""

from rafter_core.features import LIMIT_TEXTS_LEVEL
from rafter_kv.data.state.databases import entry_level
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.string_limit import STRING_BYTES_MAX, write_limit


def with_limit(keyspace: KeySpace, error: str, limit: str) -> str:
    """Return an error line of Redis, followed by the description of a limit."""
    return f"{error}: {limit}" if entry_level(keyspace) >= LIMIT_TEXTS_LEVEL else error


def with_string_limit(keyspace: KeySpace, error: str, length: int) -> str:
    """Return the error for a write that needs a string of `length` bytes, above `write_limit`."""
    if length > STRING_BYTES_MAX:
        return error  # no setting helps, and Redis refuses it too
    limit = f"a string has at most {write_limit(keyspace)} bytes; raise client.value_bytes_max"
    return with_limit(keyspace, error, limit)
