"""Searches over several groups while SWAPDB exchanges two databases with the same index."""

from rafter_core.slices import Incremental
from rafter_kv.data.search.protocol import ANSWER, OUTDATED
from rafter_kv.results import Result
from tests.kv.data.search.kit import Store, words_of


class _Swapping(Store):
    """The first group gets its first request before a swap, and its second after another."""

    def asking(self, requests: list[list[bytes]]) -> Incremental[list[Result]]:
        results: dict[int, Result] = {}
        first, second = (1, 0) if requests[0][1] == ANSWER else (0, 1)
        for at in (first, second):
            (results[at],) = yield from Store(groups=[self.groups[at]]).asking([requests[at]])
            if at == first:
                self.write("SWAPDB 0 1")
        return [results[0], results[1]]


def test_a_search_does_not_mix_two_databases_that_are_swapped_and_swapped_back() -> None:
    store = _Swapping(2)
    for color in ("blue", "green"):
        store.write("FT.CREATE i SCHEMA t TAG")
        for number, group in enumerate(store.groups):
            group.run(words_of(f"HSET {color}{number} t x"))
        store.write("SWAPDB 0 1")
    assert store.keys("*") == OUTDATED
