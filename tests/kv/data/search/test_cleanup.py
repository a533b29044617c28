"""A search that is dropped halfway, as when a leader steps down, holds on to nothing."""

import pytest

from rafter_core.slices import finish
from rafter_kv.data.search.contents import loading_all
from rafter_kv.data.search.index_set import followers_of
from rafter_kv.data.search.protocol import ALONE, IN_PORTIONS, REQUEST
from rafter_kv.data.search.serving import Source, serving
from rafter_kv.data.values.hash_value import HashValue
from tests.kv.data.search.kit import indexed, words_of


@pytest.mark.slow
@pytest.mark.parametrize("step", [ALONE, IN_PORTIONS + ALONE])
def test_a_dropped_search_lets_its_index_change_again(step: bytes) -> None:
    store = indexed("t TAG", *[f"HSET k{at} t x" for at in range(300)])
    keyspace = store.groups[0].machine.databases.first
    request = [REQUEST, step, b"", b"", *words_of("FT.SEARCH i * LIMIT 0 300")]
    (follower,) = followers_of(keyspace)
    work = serving([Source(keyspace)], request, 0, False)
    while not follower.readers:
        next(work)
    del work
    assert follower.readers == 0


def test_a_dropped_copy_of_a_hash_lets_it_change_in_place_again() -> None:
    store = indexed("t TAG", "HSET k " + " ".join(f"f{at} v" for at in range(2000)))
    value = store.groups[0].machine.databases.first.read(b"k", 0)
    assert isinstance(value, HashValue)
    work = loading_all(value, 0)
    next(work)
    assert value.readers == 1
    del work
    assert value.readers == 0
    assert len(finish(loading_all(value, 0))) == 2000
