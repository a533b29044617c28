"""`rafter-cli archive` beside a cluster that works, and the moments that come back from it."""

from __future__ import annotations

import json
import os
import shlex
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.manual import example
from tests.cluster.test_backup import ACCOUNTS, START, cli, content, fill, money_moves
from tests.cluster.workload import connect
from tests.kv.tools.cli.logged_cluster import opened
from tests.support import warm
from tests.support.waiting import wait_for

RECIPE = example("backup", "mkdir").splitlines()
TIME = "2026-12-20T14:30:00"


def words(command: str, *more: str) -> list[str]:
    """Return the arguments of rafter-cli in the line of the recipe that has a command."""
    (line,) = (line for line in RECIPE if line.startswith(f"rafter-cli {command} "))
    return [*shlex.split(line, comments=True)[1:], *more]


class Archive:
    """The archive of the recipe, in a directory of the test."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.path = directory / RECIPE[0].split()[1]
        self.path.mkdir()

    @contextmanager
    def service(self) -> Iterator[None]:
        """Run the service, and kill it."""
        surroundings = {**os.environ, "RAFTERCLI_ENDPOINTS": self.cluster.endpoints}
        errors = self.directory / "errors"
        with errors.open("ab") as file:
            process = warm.start(
                "rafter_kv.cli", *words("archive", "--every", "0.2"),
                stderr=file, environment=surroundings, directory=self.directory,
            )  # fmt: skip
        try:
            yield
            assert process.poll() is None, errors.read_text()
        finally:
            process.kill()
            process.wait()

    def moment(self, client: Any) -> str:
        """Wait until all writes are archived, and return a later time."""
        now_ms = time.time() * 1000
        client.set("last", now_ms)  # nothing is archived while nothing changes
        wait_for(lambda: opened(self.path).newest_chunk_ms >= now_ms, "it is archived")
        return str(time.time())

    def restore(self, cluster: Cluster, to: str) -> int:
        """Restore the archive at a time, and return the number of keys."""
        recipe = [to if word == TIME else word for word in words("restore", "-o", "json")]
        assert to in recipe
        done = cli(cluster, *recipe, directory=self.directory)
        assert done.returncode == 0, done.stderr
        restored: int = json.loads(done.stdout)["restored"]
        return restored


@pytest.mark.timeout(300)
def test_every_restore_point_survives_cluster_and_archiver_failures(tmp_path: Path) -> None:
    with running_cluster(
        tmp_path / "old", 3, groups=5, extra={"snapshot": "log_bytes = 200000"}
    ) as cluster:
        archive = Archive(cluster, tmp_path)
        client: Any = connect(cluster[2].client_port)
        with closing(client):
            with archive.service():
                fill(client)
                client.mset({f"account:{number}": START for number in range(ACCOUNTS)})
                first, expected = archive.moment(client), content(client)
            with money_moves(cluster):
                with archive.service():
                    archive.moment(client)
                with archive.service():
                    middle = archive.moment(client)
                    client.spop("small:set", 5)
                    client.delete("large:hash")
                    client.swapdb(0, 7)
            cluster[1].kill()
            with archive.service():
                client.set("small:new", "value", ex=1000)
                last, expected_last = archive.moment(client), content(client)
        verified = cli(cluster, *words("backup verify"), directory=tmp_path)
        assert verified.returncode == 0, verified.stderr
        assert verified.stdout.count(b"\n") == 1
    assert expected != expected_last
    with running_cluster(tmp_path / "new", 1, groups=3) as cluster:
        client = connect(cluster[1].client_port)
        with closing(client):
            archive.restore(cluster, first)
            assert content(client) == expected
            client.flushall()
            archive.restore(cluster, middle)
            accounts = client.mget([f"account:{number}" for number in range(ACCOUNTS)])
            assert sum(map(int, accounts)) == ACCOUNTS * START
            for seed in range(4):
                one, then = map(int, client.mget(f"first:{seed}", f"then:{seed}"))
                assert then <= one <= then + 1
            client.flushall()
            archive.restore(cluster, last)
            assert content(client) == expected_last
