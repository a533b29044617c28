"""The kinds of key changes that are recorded for client caches."""

from typing import Final, TypeAlias

CHANGED: Final = 0
"""The key is new, or its value or deadline changed."""
REMOVED: Final = 1
"""A command removed it."""
EXPIRED: Final = 2
"""It was removed for its deadline."""
FLUSHED: Final = 3
"""All keys were removed or swapped. The accompanying key is ignored."""

KeyChange: TypeAlias = tuple[int, bytes]
"""(what happened, key)"""
