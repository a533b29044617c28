from random import Random

import pytest

from rafter_core.slices import finish
from rafter_kv.data.search.indexing.spellings import Spellings
from tests.support.search_model import edits_between


@pytest.mark.parametrize(("stem", "count"), [("", 150), ("x" * 58, 12)])
def test_similar_words_are_those_of_the_plain_algorithm(stem: str, count: int) -> None:
    rng = Random(1)
    texts = [stem + "".join(rng.choices("abü\udcff😀", k=at % 7)) for at in range(count)]
    words = [text.encode(errors="surrogateescape") for text in texts]
    spellings = Spellings(words)
    for word, text in zip(words[:14], texts, strict=False):
        distances = {at: edits_between(text, other) for at, other in enumerate(texts) if other}
        for edits in (1, 2, 3):
            expected = [at for at, distance in distances.items() if distance <= edits]
            assert sorted(finish(spellings.similar(word, edits))) == expected
