import pytest

from rafter_kv.data.search import parts
from tests.kv.data.search.kit import Store, indexed

TEXT = "One <i>Fox</i> ran far, far away. Über two red foxes & a dog."


@pytest.fixture(scope="module", params=["HASH", "JSON"])
def store(request: pytest.FixtureRequest) -> Store:
    if request.param == "HASH":
        return indexed("x TEXT y TEXT", f"HSET a x '{TEXT}' y fox", count=2)
    line = f"""JSON.SET a $ '["{TEXT}","fox"]'"""
    return indexed("$[0] AS x TEXT $[1] AS y TEXT", line, head="ON JSON", count=2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("search", "expected"),
    [
        ("fox HIGHLIGHT", TEXT.replace("Fox", "<b>Fox</b>").replace("foxes", "<b>foxes</b>")),
        ("'üb* | -dog' HIGHLIGHT TAGS [ ]", TEXT.replace("Über", "[Über]")),
        ("fox HIGHLIGHT FIELDS 1 y", TEXT),
        ("@y:fox HIGHLIGHT", TEXT),
        ("dog SUMMARIZE LEN 4", "foxes & a dog... "),
        ("'ran two' SUMMARIZE LEN 0 SEPARATOR | HIGHLIGHT TAGS [ ]", "[ran]|[two]|"),
        ("'red fox' SUMMARIZE FIELDS 1 x FRAGS 1 LEN 2", "two red foxes... "),
        ("@y:fox SUMMARIZE LEN 4", "One <i>Fox</i> ran"),
        ("@y:fox SUMMARIZE", TEXT),
    ],
)
def test_the_words_of_the_query_are_shown(store: Store, search: str, expected: str) -> None:
    line = f"FT.SEARCH i {search} RETURN 3 x AS z"
    assert store.ask(line) == [1, b"a", [b"z", expected.encode()]]
    (result,) = store.ask(line, protocol=3)[b"results"]
    assert result[b"extra_attributes"] == {b"z": expected.encode()}


def test_only_the_text_fields_of_a_whole_hash_change() -> None:
    store = indexed("x AS y TEXT t TAG", "HSET a x fox t fox")
    reply = store.ask("FT.SEARCH i 'fox @t:{fox}' HIGHLIGHT")
    assert reply[2] == [b"x", b"<b>fox</b>", b"t", b"fox"]


def test_unknown_fields_and_huge_results_are_refused(store: Store, monkeypatch) -> None:
    assert "`z` is not in schema" in store.ask("FT.SEARCH i fox HIGHLIGHT FIELDS 1 z")
    assert "FRAGS is at most" in store.ask("FT.SEARCH i fox SUMMARIZE FRAGS 9999")
    monkeypatch.setattr(parts, "BYTES_MAX", 500)
    assert "more than" in store.ask(f"FT.SEARCH i fox RETURN 1 x HIGHLIGHT TAGS {'[' * 300} ]")
