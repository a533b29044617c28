"""The search libraries for Node.js. They use node-redis 4, which reads replies by position."""

from pathlib import Path

import pytest

from tests.cluster.kit import Cluster
from tests.programs.environment import PROGRAMS, ask, node_with, running, url_of
from tests.support.waiting import wait_for

MODULES = PROGRAMS / "search" / "node_modules"


@pytest.mark.parametrize(
    ("package", "script", "lines"),
    [
        ("@langchain/redis", "langchain_vectors.js", ["a whale, a whale and a ship"]),
        ("redis-om", "redis_om_books.js", ["1980, 1990"] * 2),
    ],
)
def test_a_library_stores_and_finds_documents(
    cluster: Cluster, tmp_path: Path, package: str, script: str, lines: list[str]
) -> None:
    node, log = node_with(package, MODULES), tmp_path / "program.log"
    wait_for(lambda: all(each.has_all_commands() for each in cluster))
    with running(log, node, script, url=url_of(cluster[1]), NODE_PATH=str(MODULES)) as program:
        assert ask(program, log, len(lines)) == lines
