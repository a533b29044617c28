"""Which searches of a real node use sign bits, told by a vector that was made to defeat them."""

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


def test_transactions_scripts_and_the_setting_keep_hnsw_exact(tmp_path: Path) -> None:
    query, *others = np.random.default_rng(1).standard_normal((VECTORS_MIN, WIDTH), np.float32)
    vectors = [hidden_neighbor(query), query, *others]
    search = ["FT.SEARCH", "i", "*=>[KNN 1 @v $q]", "NOCONTENT", "PARAMS", 2, "q", query.tobytes()]
    exact, approximate = [1, b"i:0"], [1, b"i:1"]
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
        wait_for(lambda: ask(client, *search) == approximate, "the vectors are signed", 60)

        assert ask(client.pipeline(), *search).execute() == [exact]
        assert ask(client, "EVAL", "return redis.call(unpack(ARGV))", 0, *search) == exact
        client.config_set("exact-vector-search", "yes")
        assert ask(client, *search) == exact
        client.config_set("exact-vector-search", "no")
        assert ask(client, *search) == approximate
