"""The interface through which a keyspace owns its search indexes."""

from collections.abc import Sized

from rafter_kv.data.state.observed_keys import KeyObserver


class IndexCache(KeyObserver):
    """The built indexes of a keyspace. Not replicated: see `rafter_kv.data.search.index_set`."""

    __slots__ = ()

    def used_bytes(self) -> int:
        """Return an estimate of their memory, in constant time."""
        raise NotImplementedError

    def bytes_of(self, key: bytes) -> int:
        """Estimate how much of that the removal of a key frees."""
        raise NotImplementedError

    def release(self) -> list[Sized]:
        """Drop the indexes, and return their parts to free. Thread-safe."""
        raise NotImplementedError
