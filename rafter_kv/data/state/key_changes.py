"""The kinds of changes that a keyspace reports to its observers.

Each kind is one bit, so a set of kinds is their union. See docs/internals/keyspace.md.
"""

from typing import Final

# What clients may learn of, with its keyspace event. Never reported for a hidden key.
CHANGED: Final = 1
"""The key is new, or its value or deadline changed."""
REMOVED: Final = 2
"""A command removed it."""
EXPIRED: Final = 4
"""It was removed for its deadline."""
EVENT: Final = 8
"""A keyspace event without a change of its own."""

# What happens to a stored key, hidden or not. The new contents may equal the old.
REPLACED: Final = 16
"""The key was created, overwritten or removed."""
TOUCHED: Final = 32
"""Its value or deadline may change in place, and CHANGED need not follow: see XACK."""
COLLECTION: Final = 64
"""A command stored, changed or removed a collection at the key."""

# What happens to the whole keyspace. The key is empty.
FLUSHED: Final = 128
"""All keys are about to be removed."""
SWAPPED: Final = 256
"""SWAPDB has given the keyspace another number. It keeps its keys."""
HANDED_OVER: Final = 512
"""A migration has revealed or hidden the keys of its slots."""
INSTALLED: Final = 1024
"""A snapshot has replaced the keyspace with the one that the report names: any key may differ.

Observers of this kind move to the new keyspace, and all others end with the old one. It is reported
on the thread that installs the snapshot, while no entry is applied.
"""

COMMAND: Final = 2048
"""Asks for `KeyObserver.command_begins`, to repeat commands elsewhere. Such an observer does not
learn of expired hash fields that no command removes."""

WRITTEN: Final = CHANGED | REMOVED | EXPIRED
"""The changes of one key that WATCH and client caches notice."""
CONTENTS: Final = CHANGED | REPLACED | TOUCHED | FLUSHED | INSTALLED
"""Enough to follow all keys, values and deadlines that a keyspace stores."""
