"""The kinds of key changes that are recorded for client caches."""

from typing import Final, TypeAlias

CHANGED: Final = 0
"""It has another value or deadline, or is new."""
REMOVED: Final = 1
"""A command removed it."""
EXPIRED: Final = 2
"""It was removed for its deadline."""
FLUSHED: Final = 3
"""All keys were removed or exchanged; the key beside it means nothing."""

KeyChange: TypeAlias = tuple[int, bytes]
"""(what happened, key)"""
