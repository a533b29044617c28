import tracemalloc
from typing import Any

import numpy as np
import pytest
from pyroaring import BitMap

from rafter_core.slices import finish
from rafter_kv.data.search.indexing import row_columns, signed_vectors, signs
from rafter_kv.data.search.indexing.signed_vectors import SignedColumn
from rafter_kv.data.search.language.schema import VectorFormat
from tests.kv.data.search.kit import Shard, Store, indexed
from tests.support.vectors import clustered

WIDTH = 96
METRICS = [b"L2", b"IP", b"COSINE"]
FIELD = f"6 TYPE FLOAT32 DIM {WIDTH} DISTANCE_METRIC L2"


@pytest.fixture(autouse=True)
def _small_blocks(monkeypatch) -> None:
    monkeypatch.setattr(row_columns, "BLOCK_BYTES", 64 << 10)
    sizes = {"VECTORS_MIN": 512, "BLOCK_ROWS": 1024, "GROWTH_ROWS": 64, "BATCH_ROWS": 16}
    for name, size in sizes.items():
        monkeypatch.setattr(signed_vectors, name, size)


def sign(column: SignedColumn) -> None:
    while column.needs_signing:
        column.sign()


def signed(vectors: Any, metric: bytes = b"L2") -> SignedColumn:
    element = b"FLOAT%d" % (8 * vectors.itemsize)
    column = SignedColumn(VectorFormat(b"HNSW", element, WIDTH, metric, 0, 0))
    for number, vector in enumerate(vectors):
        column.add(number, [vector])
    sign(column)
    return column


def kept_share(column: SignedColumn, query: Any, documents: BitMap | None = None) -> float:
    """Assert that the signs keep the three nearest; return the share of all that they keep."""
    documents = column.present if documents is None else documents
    numbers, distances = finish(column.nearest(documents, query, 3))
    near = finish(column.perhaps_nearest(documents, query, 3))
    inside = finish(column.perhaps_within(documents, query, float(distances.max())))
    assert BitMap(numbers) <= near & inside
    assert near | inside <= documents & column.present
    return len(near | inside) / len(documents)


@pytest.mark.slow
@pytest.mark.parametrize("metric", METRICS)
@pytest.mark.parametrize("dtype", [np.float32, np.float64])
def test_signs_rule_out_most_vectors_but_no_neighbor(metric: bytes, dtype: type) -> None:
    vectors: np.ndarray = 7 * clustered(2520, WIDTH).astype(dtype)
    column = signed(vectors[:2500], metric)
    for documents in (None, BitMap(range(0, 2500, 2))):
        assert np.mean([kept_share(column, query, documents) for query in vectors[2500:]]) < 0.25


@pytest.mark.slow
@pytest.mark.parametrize("metric", METRICS)
@pytest.mark.parametrize(
    ("center", "scale"),
    [(1000, 1e-2), (1, 0), (0, 0), (0, 1e11), (0, 1e-11), (0, 1e25), (0, 1e-25)],
)
def test_rounding_rules_out_no_neighbor(metric: bytes, center: float, scale: float) -> None:
    vectors = center + scale * clustered(1305, WIDTH)
    column = signed(vectors[:1300], metric)
    for query in [*vectors[1295:], *clustered(2, WIDTH), 0 * vectors[0], vectors.mean(axis=0)]:
        kept_share(column, query)
    assert finish(column.perhaps_within(column.present, vectors[0], 1e300)) == column.present


@pytest.mark.slow
@pytest.mark.parametrize("metric", METRICS)
def test_extreme_and_further_vectors_are_found_and_slow_down_no_others(metric: bytes) -> None:
    vectors = clustered(2010, WIDTH)
    for at, factor in enumerate([0, 1e-30, 1e9, 1e30]):
        vectors[at:2000:100] *= factor
    column = signed(vectors[:2000], metric)
    for number in range(2000, 2020):
        column.add(number, [-vectors[-1], vectors[-1]])
    sign(column)
    assert np.mean([kept_share(column, query) for query in vectors[2000:]]) < 0.3


@pytest.mark.slow
def test_vectors_are_found_whether_or_not_their_moved_rows_are_signed_again() -> None:
    rng, vectors = np.random.default_rng(1), clustered(5000, WIDTH)
    column = signed(vectors[:2500])
    for turn in range(48):
        for number in rng.integers(2500, size=400).tolist():
            column.remove(number)
            if rng.random() < (0.95, 0.02, 0.95)[turn // 16]:
                column.add(number, [vectors[rng.integers(5000)]])
        for _ in range(rng.integers(8)):
            if column.needs_signing:
                column.sign()
        for query in vectors[rng.integers(5000, size=3)]:
            kept_share(column, query)


def test_signing_may_go_on_during_a_search() -> None:
    vectors = clustered(3500, WIDTH)
    column = signed(vectors[:2100])
    for number in range(2100, 3500):
        column.add(number, [vectors[number] + 1])
    work = column.perhaps_within(column.present, vectors[2090], 0)
    finish(column.within(column.present, vectors[0], 0))
    next(work)
    sign(column)
    assert 2090 in finish(work)


@pytest.mark.slow
@pytest.mark.parametrize("steps", range(1, 20, 2))
def test_signs_may_be_given_up_during_a_search(steps: int) -> None:
    vectors = clustered(2500, WIDTH)
    column = signed(vectors)
    work = column.perhaps_nearest(column.present, vectors[2090], 1)
    for _ in range(steps):
        next(work)
    assert column.give_up_signs()
    assert 2090 in finish(work)


@pytest.mark.slow
def test_the_center_follows_vectors_that_are_replaced() -> None:
    vectors = clustered(2010, WIDTH)
    column = signed(vectors[:2000] + 5)
    for number in [*range(2000)] * 2:
        column.remove(number)
        column.add(number, [vectors[number]])
        sign(column)
    assert np.mean([kept_share(column, query) for query in vectors[2000:]]) < 0.25


@pytest.mark.slow
def test_the_memory_of_signs_is_counted_and_freed_with_scattered_vectors() -> None:
    vectors = clustered(4000, WIDTH)
    signed(vectors[:600])  # imports what numpy loads lazily
    tracemalloc.start()
    try:
        column = signed(vectors)
        for step in (1, 3):
            for number in column.present - BitMap(range(0, 4000, step)):
                column.remove(number)
            assert column.used_bytes == pytest.approx(tracemalloc.get_traced_memory()[0], rel=0.1)
    finally:
        tracemalloc.stop()
    for number in range(4000):
        column.remove(number)
    assert column.used_bytes == 0


def writes_of(vectors: Any) -> list[list[bytes]]:
    return [[b"HSET", b"%d" % at, b"v", each.tobytes()] for at, each in enumerate(vectors)]


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["FLAT", "HNSW"])
def test_only_hnsw_is_approximated(monkeypatch, algorithm: str) -> None:
    vectors = clustered(1300, WIDTH)
    store = indexed(f"v VECTOR {algorithm} {FIELD}", *writes_of(vectors), count=2)
    for group in store.groups:
        Shard(group).rest()

    def finds_itself(may_approximate: bool) -> bool:
        store.may_approximate = may_approximate
        return "700" in store.keys("@v:[VECTOR_RANGE 0 $q]", "PARAMS 2 q", vectors[700].tobytes())

    assert finds_itself(True)
    monkeypatch.setattr(signs, "_COSINES", np.zeros(256, np.float32))  # wrong for all neighbors
    assert finds_itself(True) == (algorithm == "FLAT")
    assert finds_itself(False)


@pytest.mark.slow
def test_an_index_that_fits_only_without_signs_is_built_without_them() -> None:
    vectors, store = clustered(3000, WIDTH), Store()
    store.write(*writes_of(vectors), f"FT.CREATE i SCHEMA v VECTOR FLAT {FIELD}")
    shard = Shard(store.groups[0])
    shard.rest()
    shard.bytes_max = shard.machine.used_bytes + 1000
    store.write("FT.DROPINDEX i", f"FT.CREATE i SCHEMA v VECTOR HNSW {FIELD}")
    shard.rest()
    assert store.keys("*=>[KNN 1 @v $q]", "PARAMS 2 q", vectors[5].tobytes()) == ["5"]
    assert shard.machine.used_bytes <= shard.bytes_max
    assert not shard.reports


@pytest.mark.slow
@pytest.mark.parametrize("metric", METRICS)
def test_a_column_of_one_block_finds_what_measuring_all_does(monkeypatch, metric: bytes) -> None:
    monkeypatch.setattr(row_columns, "BLOCK_BYTES", 4 << 20)
    vectors = clustered(300, WIDTH).repeat(3, axis=0)
    for at, factor in enumerate([0, 1e-30, 1e30]):
        vectors[at::50] *= factor
    column = signed(vectors, metric)
    for number in range(0, 900, 7):
        column.remove(number)
    for documents in (column.present, column.present[::6]):
        numbers = np.array(documents)
        for query in vectors[48:56]:
            distances = finish(column.distances(numbers, query))
            found, _ = finish(column.nearest(documents, query, 4))
            assert [*found] == [*numbers[distances <= np.sort(distances)[3]]]


@pytest.mark.slow
@pytest.mark.parametrize("element", ["FLOAT16", "BFLOAT16"])
def test_signs_change_no_page_of_tied_neighbors(element: str) -> None:
    vectors = clustered(600, WIDTH).repeat(3, axis=0)
    blobs = vectors.astype("<f2") if element == "FLOAT16" else vectors.view("<u2")[:, 1::2]
    store = indexed(f"v VECTOR HNSW {FIELD.replace('FLOAT32', element)}", *writes_of(blobs))
    Shard(store.groups[0]).rest()

    def pages(may_approximate: bool) -> list[Any]:
        store.may_approximate = may_approximate
        return [
            store.keys("*=>[KNN 5 @v $q]", f"LIMIT {offset} 2 PARAMS 2 q", blob.tobytes())
            for blob in blobs[::300]
            for offset in (0, 2, 4)
        ]

    assert pages(True) == pages(False)
