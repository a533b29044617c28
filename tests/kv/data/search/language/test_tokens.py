import pytest

from rafter_core.slices import finish
from rafter_kv.data.search.language.tokens import PAGE_BYTES, STOP_WORDS, splitting, words_of


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("The Fox, and\nthe-dog's", ["fox", "dog", "s"]),
        ("snake_case 3.14 a@b.c", ["snake_case", "3", "14", "b", "c"]),
        (r"well\-known back\\slash end" + "\\", ["well-known", "back\\slash", "end"]),
        ("ÜBER Straße", ["über", "straße"]),
    ],
)
def test_text_is_split_as_in_redis(text: str, words: list[str]) -> None:
    assert words_of(text.encode(), STOP_WORDS) == [word.encode() for word in words]


def test_invalid_utf8_is_kept() -> None:
    assert words_of(b"A\xff B", STOP_WORDS) == [b"a\xff", b"b"]


def test_pages_end_between_words() -> None:
    text = "Wörter x\\ y, ".encode() * (PAGE_BYTES // 3)
    pages = finish(splitting(text, STOP_WORDS))
    assert len(pages) > 3
    assert [word for page in pages for word in page] == words_of(text, STOP_WORDS)
