"""Freeing what is in no key any more, piece by piece.

To free a million objects takes a tenth of a second, in which no thread of the process goes on.
"""

from __future__ import annotations

from collections.abc import Iterable, Sized
from typing import Any

from rafter_core.slices import freeing
from rafter_kv.state.giving_way import give_way
from rafter_kv.values.collection import Collection
from rafter_kv.values.packed_collection import PackedCollection


class RemovedValues:
    """The values of some hundred keys that are gone, to be let go of as a whole."""

    __slots__ = ("_values",)

    def __init__(self, values: dict[bytes, Any]) -> None:
        self._values = values

    def __len__(self) -> int:
        return len(self._values)

    def pieces(self) -> list[Sized]:
        """Return the collections among the values, and behind them what holds them together."""
        return [*_collections(self._values.values()), self._values]


def free(parts: list[Any]) -> None:
    """Free parts one by one, so that other threads go on in between. Empties the list.

    For other threads than the loop's, which has `Slices.let_go`.
    """
    for _ in freeing(parts):
        give_way()


def dropped(values: Iterable[object]) -> list[Sized]:
    """Return those collections that are in no key any more. May be called from any thread."""
    return [value for value in _collections(values) if value.is_dropped]


def _collections(values: Iterable[object]) -> list[Collection]:
    return [
        value
        for value in values
        if isinstance(value, Collection) and not isinstance(value, PackedCollection)
    ]
