"""A cluster as its manual makes one, which the tests share and take nodes from."""

from collections.abc import Iterator

import pytest

from tests.cluster.kit import Cluster, running_cluster


@pytest.fixture(scope="package")
def lasting_cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    """As many nodes as `--program-nodes` says, with eight groups."""
    nodes = pytestconfig.getoption("--program-nodes")
    directory = tmp_path_factory.mktemp("programs")
    with running_cluster(directory, nodes, groups=8) as cluster:
        yield cluster


@pytest.fixture
def cluster(lasting_cluster: Cluster) -> Cluster:
    """Nodes that all run; the test may kill one."""
    for node in lasting_cluster:
        if not node.is_running:
            node.start()
    for node in lasting_cluster:
        node.wait_ready()
    return lasting_cluster
