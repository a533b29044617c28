"""The keys that the entry which is being formed may change."""

from collections.abc import Sequence

from rafter_kv.data.machine.steps import keys_of
from rafterd.multiraft.routing.requests import Request


class EntryKeys:
    """Decides whether a transaction with watched keys can follow others in their entry.

    Keys are looked for when the first such transaction asks, and once for each batch.
    """

    __slots__ = ("_counted", "_has_all", "_keys")

    def __init__(self) -> None:
        self._keys: set[bytes] = set()
        self._counted = 0
        self._has_all = False

    def touch(self, writes: list[Request], watched: Sequence[bytes]) -> bool:
        """Return whether `writes`, all batches of the entry so far, may change one of some keys."""
        while self._counted < len(writes) and not self._has_all:
            keys = keys_of(writes[self._counted].batch.commands)
            self._counted += 1
            if keys is None:
                self._has_all = True
            else:
                self._keys.update(keys)
        return self._has_all or not self._keys.isdisjoint(watched)
