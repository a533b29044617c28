import random

import pytest
from pyroaring import BitMap

from rafter_core.slices import finish
from rafter_kv.data.search.indexing.arrays import as_numbers
from rafter_kv.data.search.indexing.extraction import Text
from rafter_kv.data.search.indexing.word_columns import TextColumn


@pytest.mark.parametrize("count", [1, 7, 2000])
def test_words_are_counted_in_any_documents(count: int) -> None:
    draw, column = random.Random(count), TextColumn("")
    words = [b"w%d" % at for at in range(40)]
    texts = [[b"all", *draw.choices(words, range(40), k=20)] for _ in range(count)]
    for number, text in enumerate(texts):
        finish(column.adding(number, Text([text], b"")))
    finish(column.posting())
    for size in (0, 1, 3, 41):
        wanted = {*draw.sample([b"all", *words], size)} & column.vocabulary.ids.keys()
        ids = [column.vocabulary.ids[word] for word in sorted(wanted)]
        documents = BitMap(draw.sample(range(count), 1 + count // 2))
        uses = {at: sum(word in wanted for word in texts[at]) for at in documents}
        counts = finish(column.counting(ids, documents, as_numbers(documents)))
        assert [*counts] == [*uses.values()]
        assert [*finish(column.having(ids, documents))] == [at for at in uses if uses[at]]
