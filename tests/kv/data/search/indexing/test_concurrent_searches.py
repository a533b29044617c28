"""Two searches may be suspended in one column at a time, such as a script's and a client's."""

import numpy as np
import pytest

from rafter_core.slices import finish
from rafter_kv.data.search.indexing import row_columns
from rafter_kv.data.search.indexing.vectors import VectorColumn
from rafter_kv.data.search.language.schema import VectorFormat


@pytest.mark.parametrize("steps", range(1, 5))
def test_another_search_does_not_hide_a_further_vector(
    monkeypatch: pytest.MonkeyPatch, steps: int
) -> None:
    monkeypatch.setattr(row_columns, "BLOCK_BYTES", 32)
    column = VectorColumn(VectorFormat(b"FLAT", b"FLOAT32", 1, b"L2", 16, 200))
    near, far = np.ones(1, np.float32), np.full(1, 100, np.float32)
    for number in range(16):
        column.add(number, [far, near] if number == 12 else [far])
    first, second = (column.within(column.present, near, 1) for _ in range(2))
    next(first)
    for _ in range(steps):
        next(second)
    next(first)
    assert [*finish(second)] == [*finish(first)] == [12]
