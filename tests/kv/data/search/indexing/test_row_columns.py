import random

import pytest
from pyroaring import BitMap

from rafter_core.slices import finish
from rafter_kv.data.search.indexing import row_columns
from rafter_kv.data.search.indexing.arrays import as_numbers
from rafter_kv.data.search.indexing.row_columns import NumericColumn


@pytest.mark.parametrize("block_bytes", [64, 1 << 20])
def test_numbers_are_found_in_all_blocks(monkeypatch: pytest.MonkeyPatch, block_bytes: int) -> None:
    monkeypatch.setattr(row_columns, "BLOCK_BYTES", block_bytes)
    draw, column = random.Random(1), NumericColumn()
    values = {
        number: [float(draw.randrange(20)) for _ in range(draw.choice([1, 1, 3]))]
        for number in draw.sample(range(300), 100)
    }
    for number, some in values.items():
        column.add(number, some)
    for size in (0, 1, 10, 150, 300):
        documents = BitMap(draw.sample(range(300), size))
        having = documents & column.present
        firsts = [values[at][0] for at in having]
        assert [*column.firsts(as_numbers(having))] == firsts
        inside = [at for at in having if any(5 <= each <= 12 for each in values[at])]
        assert [*finish(column.between(documents, 5.0, 12.0))] == inside
