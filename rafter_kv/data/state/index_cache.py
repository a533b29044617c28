"""The interface through which a keyspace owns its search indexes."""

from collections.abc import Sized

from rafter_kv.data.state.observed_keys import KeyObserver


class IndexCache(KeyObserver):
    """The built indexes of a keyspace. Not replicated: see `rafter_kv.data.search.index_set`."""

    __slots__ = ()

    def release(self) -> list[Sized]:
        """Drop the indexes, and return their parts to free. Thread-safe."""
        raise NotImplementedError
