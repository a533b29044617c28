import json
import random
import tracemalloc

import numpy as np
import pytest
from pyroaring import BitMap

from rafter_core.slices import finish
from rafter_kv.data.search.indexing import row_columns
from rafter_kv.data.search.indexing.vectors import VectorColumn
from rafter_kv.data.search.language.schema import VectorFormat
from tests.kv.data.search.kit import blob, indexed

BLOBS = {
    "FLOAT16": lambda *numbers: blob(*numbers, form="e"),
    "BFLOAT16": lambda *numbers: b"".join(blob(number)[2:] for number in numbers),
    "FLOAT32": blob,
    "FLOAT64": lambda *numbers: blob(*numbers, form="d"),
}


@pytest.mark.slow
@pytest.mark.parametrize("element", BLOBS)
@pytest.mark.parametrize(("metric", "distance"), [("L2", b"20"), ("IP", b"-2"), ("COSINE", b"0.4")])
def test_hashes_and_json_have_the_distances_of_redis(
    element: str, metric: str, distance: bytes
) -> None:
    field = f"AS v VECTOR FLAT 6 TYPE {element} DIM 2 DISTANCE_METRIC {metric}"
    stores = (
        indexed(f"v {field}", [b"HSET", b"a", b"v", BLOBS[element](3, 4)]),
        indexed(f"$.v {field}", """JSON.SET a $ '{"v":[3,4.0]}'""", head="ON JSON"),
    )
    for store in stores:
        line = "FT.SEARCH i '*=>[KNN 1 @v $q]' RETURN 1 __v_score PARAMS 2 q"
        assert store.ask(line, BLOBS[element](1, 0)) == [1, b"a", [b"__v_score", distance]]


def test_a_document_with_several_vectors_is_as_near_as_the_nearest() -> None:
    documents = {"a": [[9], [1]], "b": [[2]], "c": [[3], [4]]}
    store = indexed(
        "$[*] AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
        *[f"JSON.SET {key} $ '{json.dumps(vectors)}'" for key, vectors in documents.items()],
        head="ON JSON",
    )
    assert store.keys("*=>[KNN 2 @v $q]", "PARAMS 2 q", blob(0)) == ["a", "b"]
    assert store.keys("@v:[VECTOR_RANGE 1 $q]", "PARAMS 2 q", blob(0)) == ["a"]


@pytest.mark.slow
@pytest.mark.parametrize("metric", [b"L2", b"IP", b"COSINE"])
@pytest.mark.parametrize(("center", "scale"), [(0, 1), (1000, 1e-3), (0, 1e25), (0, 1e-25)])
def test_rounding_never_loses_a_neighbor(
    monkeypatch, metric: bytes, center: float, scale: float
) -> None:
    monkeypatch.setattr(row_columns, "BLOCK_BYTES", 4096)
    column = VectorColumn(VectorFormat(b"FLAT", b"FLOAT32", 24, metric, 0, 0))
    vectors = (center + scale * np.random.default_rng(1).normal(size=(401, 24))).astype(np.float32)
    query = vectors[400]
    for number in range(400):
        column.add(number, [vectors[number]])
    for step in (1, 2, 9):
        wanted = np.arange(0, 400, step)
        alone = np.array(
            [finish(column.distances(wanted[at : at + 1], query))[0] for at in range(len(wanted))]
        )
        bound = np.sort(alone)[4]
        numbers, distances = finish(column.nearest(BitMap(wanted), query, 5))
        assert numbers.tolist() == wanted[alone <= bound].tolist()
        assert distances.tolist() == alone[alone <= bound].tolist()
        assert [*finish(column.within(BitMap(wanted), query, bound))] == numbers.tolist()


def test_removing_scattered_vectors_frees_their_memory(monkeypatch) -> None:
    monkeypatch.setattr(row_columns, "BLOCK_BYTES", 64 << 10)
    tracemalloc.start()
    try:
        column = VectorColumn(VectorFormat(b"FLAT", b"FLOAT32", 1024, b"L2", 0, 0))
        for number in range(400):
            column.add(number, [np.ones(1024, np.float32)])
        full_bytes = column.used_bytes
        for number in range(400):
            if number % 4:
                column.remove(number)
        assert column.used_bytes == full_bytes // 4
        assert tracemalloc.get_traced_memory()[0] < full_bytes // 3
    finally:
        tracemalloc.stop()


def test_vectors_are_found_after_their_rows_have_moved(monkeypatch) -> None:
    monkeypatch.setattr(row_columns, "BLOCK_BYTES", 128)
    column = VectorColumn(VectorFormat(b"FLAT", b"FLOAT32", 1, b"L2", 0, 0))
    rng, origin = random.Random(1), np.zeros(1, np.float32)
    values: dict[int, int] = {}
    for step, value in enumerate(rng.sample(range(1, 2001), 2000)):
        number = rng.randrange(100)
        column.remove(number)
        values.pop(number, None)
        if rng.random() < (0.9, 0.02)[step // 400 % 2]:
            values[number] = value
            column.add(number, [np.array([value], np.float32)])
        if not step % 20:
            nearest = sorted(sorted(values, key=values.__getitem__)[:3])
            numbers, distances = finish(column.nearest(column.present, origin, 3))
            assert [*zip(numbers, distances, strict=True)] == [(n, values[n] ** 2) for n in nearest]
            inside = finish(column.within(column.present, origin, 900**2))
            assert {*inside} == {number for number, each in values.items() if each <= 900}
