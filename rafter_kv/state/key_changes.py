"""What happened to keys, noted one by one while somebody wants to be told."""

from typing import Final, TypeAlias

CHANGED: Final = 0
"""It has another value, or is new."""
REMOVED: Final = 1
"""A command removed it."""
EXPIRED: Final = 2
"""It was removed for its deadline."""
GIVEN_DEADLINE: Final = 3
MADE_LASTING: Final = 4
"""Its deadline was taken away."""
FLUSHED: Final = 5
"""All keys were removed or exchanged; the key beside it means nothing."""

KeyChange: TypeAlias = tuple[int, bytes]
"""(what happened, key)"""
