import pytest

from rafter_kv.data.search.protocol import OUTDATED
from tests.kv.data.search.kit import Store, indexed


@pytest.fixture
def store() -> Store:
    lines = "HSET a x 'jumps red fox' t old n 1", "HSET b x 'jumped fox red' t new n 2"
    return indexed("x TEXT t TAG n NUMERIC", *lines, "HSET c x dog t old", count=2)


@pytest.mark.parametrize(
    "query",
    [
        "jumped",
        "fox ~@t:{new}",
        "fox @t:{old | new}",
        'fox ~"fox red"',
        "(fox @n:[2 2])=>{$weight: 9} | fox",
        "@t:{old} | @t:{new}=>{$weight: 2}",
    ],
)
def test_a_boost_counts_only_where_it_matches(store: Store, query: str) -> None:
    assert store.keys("fox") == ["a", "b"]
    assert store.keys(query)[:2] == ["b", "a"]


def test_normalized_scores_are_relative_to_the_best_match_of_all_pages(store: Store) -> None:
    query = "'@t:{old} | @t:{new}=>{$weight: 4}' SCORER BM25STD.NORM"
    page = store.ask(f"FT.SEARCH i {query} NOCONTENT WITHSCORES SORTBY n LIMIT 0 1")
    assert page == [3, b"a", b"0.25"]
    rows = store.ask(f"FT.AGGREGATE i {query} ADDSCORES")[1:]
    assert [score for _, score in rows] == [b"1", b"0.25", b"0.25"]


@pytest.mark.parametrize(("query", "reply"), [("fox ~@t:{old}", OUTDATED), ("@t:{new|x}", ["b"])])
def test_tags_of_other_documents_matter_only_beside_words(store: Store, query: str, reply) -> None:
    store.between = lambda: store.write("HSET c t other")
    assert store.keys(query) == reply


def test_the_only_match_has_the_same_score_in_one_group_as_in_several() -> None:
    lines, line = ("HSET a x 'red fox'", "HSET b x dog"), "FT.SEARCH i fox NOCONTENT WITHSCORES"
    one, two = (indexed("x TEXT", *lines, count=count).ask(line) for count in (1, 2))
    assert one == two
    assert float(one[2]) > 0
