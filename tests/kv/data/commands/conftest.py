from collections.abc import Iterator

import pytest

from tests.kv.differential import Pair, running_pair


@pytest.fixture(scope="package")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with running_pair(tmp_path_factory.mktemp("redis")) as both:
        yield both


@pytest.fixture(scope="module")
def pair(servers: Pair) -> Pair:
    """Our machine beside real redis-servers, both empty."""
    servers.clear()
    return servers
