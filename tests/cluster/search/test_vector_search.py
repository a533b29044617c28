"""Which searches of a real node use sign bits, told by a vector that was made to defeat them."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np

from rafter_kv.data.search.indexing import signs
from rafter_kv.data.search.indexing.signed_vectors import VECTORS_MIN
from tests.cluster.kit import running_cluster
from tests.cluster.searching import ask, create
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

WIDTH = 384


def hidden_neighbor(query: Any) -> Any:
    """Return a vector at an acute angle that disagrees in all the compared directions."""
    firsts = range(0, signs.DIRECTIONS, signs.DIRECTIONS_PER_STEP)
    directions = np.concatenate([signs.directions_from(first, WIDTH) for first in firsts])
    compared = directions[np.abs(directions @ query).argsort()[-signs.COMPARED :]]
    seen = compared.T @ np.linalg.solve(compared @ compared.T, compared @ query)
    return 100 * (query - seen) - seen


@contextmanager
def node_with(tmp_path: Path, vectors: list[Any]) -> Iterator[Any]:
    """Yield a client of a node that has these vectors in the index `i`."""
    with (
        running_cluster(tmp_path, 1, shards=1, groups=1) as cluster,
        connect(cluster[1].client_port, seconds=60) as client,
    ):
        wait_for(cluster[1].has_all_commands)
        create(client, "i", f"v VECTOR HNSW 6 TYPE FLOAT32 DIM {WIDTH} DISTANCE_METRIC IP")
        pipeline: Any = client.pipeline(transaction=False)
        for number, vector in enumerate(vectors):
            if len(pipeline.hset(f"i:{number}", "v", vector.tobytes())) == 500:
                pipeline.execute()
        pipeline.execute()
        yield client


def test_transactions_scripts_and_the_setting_keep_hnsw_exact(tmp_path: Path) -> None:
    query, *others = np.random.default_rng(1).standard_normal((VECTORS_MIN, WIDTH), np.float32)
    vectors = [hidden_neighbor(query), query, *others]
    search = ["FT.SEARCH", "i", "*=>[KNN 1 @v $q]", "NOCONTENT", "PARAMS", 2, "q", query.tobytes()]
    exact, approximate = [1, b"i:0"], [1, b"i:1"]
    with node_with(tmp_path, vectors) as client:
        wait_for(lambda: ask(client, *search) == approximate, "the vectors are signed", 60)

        assert ask(client.pipeline(), *search).execute() == [exact]
        assert ask(client, "EVAL", "return redis.call(unpack(ARGV))", 0, *search) == exact
        client.config_set("exact-vector-search", "yes")
        assert ask(client, *search) == exact
        client.config_set("exact-vector-search", "no")
        assert ask(client, *search) == approximate


def test_signs_give_way_to_data_when_memory_is_full(tmp_path: Path) -> None:
    vectors = np.random.default_rng(1).standard_normal((VECTORS_MIN, WIDTH), np.float32)
    search = ["FT.SEARCH", "i", "*=>[KNN 1 @v $q]", "NOCONTENT", "PARAMS", 2, "q"]
    with node_with(tmp_path, [*vectors]) as client:

        def has_signs() -> bool:
            size_bytes = float(client.ft("i").info()["vector_index_sz_mb"]) * (1 << 20)
            return size_bytes > vectors.nbytes + signs.ROW_BYTES * len(vectors)

        wait_for(has_signs, "the vectors are signed", 60)
        client.config_set("maxmemory", 2 * vectors.nbytes)
        wait_for(lambda: not has_signs(), "the signs are freed", 15)
        assert ask(client, *search, vectors[7].tobytes()) == [1, b"i:7"]
