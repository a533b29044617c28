from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.logged_cluster import LoggedCluster


@pytest.fixture
def cluster() -> Iterator[LoggedCluster]:
    """A cluster of two groups whose logs can be archived."""
    with LoggedCluster() as running:
        yield running


@pytest.fixture
def server() -> Iterator[RespServer]:
    with RespServer() as running:
        yield running
