"""The bounded cache."""

import pytest

from rafter_kv.data.lua_runtime.program import SourceCache


@pytest.mark.parametrize(("count_max", "bytes_max"), [(2, 100), (100, 25)])
def test_the_oldest_entry_is_evicted_at_either_limit(count_max: int, bytes_max: int) -> None:
    cache: SourceCache[int] = SourceCache(count_max, bytes_max)
    for number, key in enumerate((b"a", b"b", b"b", b"c")):
        cache.add(key, number, 10)
    assert [cache.get(key) for key in (b"a", b"b", b"c")] == [None, 1, 3]
