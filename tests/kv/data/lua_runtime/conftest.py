"""What scripts are compared with."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.kv.data.lua_runtime.runtime_kit import RuntimePair
from tests.kv.differential import Pair
from tests.support.redis_server import running_redis_port


@pytest.fixture(scope="package", params=[RuntimePair, Pair], ids=["runtime", "level1"])
def pair(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Pair]:
    """Each of our two ways to run scripts, beside real redis-servers."""
    directory = tmp_path_factory.mktemp("redis")
    with (
        running_redis_port(directory) as first,
        running_redis_port(directory) as second,
        closing(request.param((first, second))) as both,
    ):
        yield both
