"""A replica sets up many indexes in one step, so that must take linear time."""

from typing import Any

import pytest

from rafter_kv.data.search.index_set import BUILT_AT_ONCE_MAX, IndexSet
from tests.kv.data.search.kit import Store


def test_the_prefixes_of_new_indexes_are_listed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    store, count, listed = Store(), 50, []
    store.write(*[f"SET k{number} b" for number in range(BUILT_AT_ONCE_MAX + 1)])
    store.write(*[f"FT.CREATE i{at} PREFIX 1 {at}: SCHEMA t TAG" for at in range(count)])
    set_followers = IndexSet._set_followers

    def counting(indexes: IndexSet, followers: Any) -> None:
        listed.append(len(followers))
        set_followers(indexes, followers)

    monkeypatch.setattr(IndexSet, "_set_followers", counting)
    store.build()
    assert sum(listed) == count
    store.write("HSET 7:a t x")
    assert store.ask("FT.SEARCH i7 * NOCONTENT") == [1, b"7:a"]
