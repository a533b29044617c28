from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.client.client import Client
from rafter_kv.tools.archive import archive_lease
from tests.kv.tools.archive.archives import Bench
from tests.kv.tools.cli.conftest import cluster
from tests.kv.tools.cli.logged_cluster import LoggedCluster

__all__ = ["cluster"]


@pytest.fixture
def bench(
    cluster: LoggedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Bench]:
    monkeypatch.setattr(archive_lease, "_has_ended", lambda _: False)
    with Client([cluster.endpoint]) as client:
        yield Bench(cluster, client, tmp_path)
