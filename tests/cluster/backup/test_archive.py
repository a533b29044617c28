"""`rafter-cli archive` beside a cluster that works, and the moments that come back from it."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.backups import (
    ACCOUNTS,
    START,
    Archive,
    cli,
    content,
    fill,
    money_moves,
)
from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect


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
        verified = cli(cluster, "backup", "verify", str(archive.path))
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
