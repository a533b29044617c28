"""Takes "may stop" and "restorable" at their word, under random faults and damage to the folder."""

from __future__ import annotations

import json
import os
import random
import signal
import subprocess
import time
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import pytest
import redis

from rafter_kv.data.search.serving import SCANNED_INLINE_MAX
from tests.cluster.backups import archiver, cli
from tests.cluster.kit import HOST, Cluster, Node, running_cluster
from tests.cluster.searching import create
from tests.cluster.workload import connect
from tests.kv.tools.cli.kit import environment, run
from tests.support import warm
from tests.support.waiting import wait_for

ELECTION_SECONDS_MAX = 1.2
FAULTS = ("down", "paused", "behind")
DAMAGES = ("copy", "log", "truncation", "everything")
BULK = "x" * 100_000
DOCUMENTS = SCANNED_INLINE_MAX + 500
"""In one group: too many for a search to build the index by itself."""
COUNT = "return redis.call('FT.SEARCH', 'i', '@t:{x}', 'LIMIT', 0, 0)[1]"


class Trial:
    """Three nodes, their archive, and the keys that they have acknowledged."""

    def __init__(self, cluster: Cluster, spare: Cluster, folder: Path, seed: int) -> None:
        self.cluster, self.spare, self.folder = cluster, spare, folder
        self.random = random.Random(seed)
        self.keys: dict[bytes, bytes] = {}
        self.outages: list[float] = []

    def write(self, node: Node, value: str = "small", count: int = 8) -> None:
        """Write new keys, enough to reach both groups."""
        keys = {b"key:%d" % (len(self.keys) + at): value.encode() for at in range(count)}

        def is_written() -> bool:
            with (
                suppress(redis.RedisError),
                closing(connect(node.client_port, seconds=1)) as client,
            ):
                return bool(client.mset(keys))
            return False

        wait_for(is_written, f"node {node.node} takes writes")
        self.keys |= keys

    def index(self) -> None:
        """Store documents in another database, with an index."""
        with redis.Redis(HOST, self.cluster[1].client_port, db=1, protocol=2) as client:
            create(client, "i", "t TAG")
            pipeline = client.pipeline(transaction=False)
            for number in range(DOCUMENTS):
                pipeline.hset(f"i:{{a}}{number}", "t", "x")
            pipeline.execute()

    def search(self, node: Node) -> None:
        """Search in a script, which does not wait for an index that is being built."""

        def counted() -> Any:
            with redis.Redis(HOST, node.client_port, db=1, protocol=2) as client:
                try:
                    return [client.eval(COUNT, 0)]
                except redis.RedisError as error:
                    return "index" in str(error) and str(error)

        assert wait_for(counted, f"node {node.node} answers a search") == [DOCUMENTS]

    def may_stop(self, asked: Node, victim: Node) -> bool:
        """Return whether `health` or the stop hook says so."""
        critical = json.loads(run(asked.endpoint, "health", "-o", "json").stdout)["critical_nodes"]
        if victim.node not in critical:
            return True
        hook = warm.start(
            "rafter_kv.cli", "node", "wait-safe-to-stop", str(victim.node),
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            environment=environment(asked.endpoint),
        )  # fmt: skip
        try:
            return hook.wait(timeout=3) == 0
        except subprocess.TimeoutExpired:
            hook.kill()
            hook.wait()
            return False

    def stop_if_allowed(self, fault: str) -> None:
        """Strike one node, and stop another if the cluster allows it, without any repair."""
        struck, victim, asked = self.random.sample([*self.cluster], 3)
        paused = struck.shard_pids() if fault == "paused" else []
        for pid in paused:
            os.kill(pid, signal.SIGSTOP)
        if not paused:
            struck.kill()
        for _ in range(self.random.randrange(3, 12)):
            self.write(asked, BULK, 2)
        if fault == "behind":
            struck.start()
            wait_for(lambda: self.may_stop(asked, victim), "the node has caught up")
        if fault == "behind" or self.may_stop(asked, victim):
            victim.kill()
            started = time.monotonic()
            self.write(asked)
            self.outages.append(time.monotonic() - started)
            self.search(asked)
        for pid in paused:
            os.kill(pid, signal.SIGCONT)
        for node in self.cluster:
            if not node.is_running:
                node.start()
        for node in self.cluster:
            node.wait_ready()

    def damage(self, kind: str) -> None:
        """Damage the newest full copy or what follows it."""
        copies = sorted(self.folder.glob("*.copy"))
        start = copies[-1].name.rpartition("-")[0]
        paths = [path for path in sorted(self.folder.glob("rafter-2*[yg]")) if path.name > start]
        path = self.random.choice([each for each in paths if each.suffix == f".{kind}"] or paths)
        if kind == "truncation":
            os.truncate(path, self.random.randrange(path.stat().st_size))
        else:
            for each in [*self.folder.glob("*[ygd]")] if kind == "everything" else [path]:
                each.unlink()

    def restore_next_point(self) -> None:
        """Restore and compare the first point that is reported after a check of the folder."""
        now_ms, later = time.time() * 1000, set[int]()

        def checked_point() -> int:
            status = json.loads(cli(self.cluster, "status", "-o", "json").stdout or "{}")
            points = [row["restorable_ms"] for row in status.get("archives", ())]
            later.update(each for each in points if each > now_ms)
            return max(later) if len(later) > 1 else 0  # the first may be of a step in progress

        point_ms = wait_for(checked_point, "a restore point is reported")
        client: Any = connect(self.spare[1].client_port)
        with closing(client):
            client.flushall()
            done = cli(self.spare, "restore", str(self.folder), "--to", str(point_ms / 1000))
            assert done.returncode == 0, done.stderr
            assert {key: client.get(key) for key in client.scan_iter()} == self.keys


def outages_of(directory: Path, seed: int, rounds: int) -> list[float]:
    """Run a trial, and return how long writes took to resume after each stop."""
    folder, extra = directory / "archive", {"snapshot": "log_bytes = 300000"}
    with (
        running_cluster(directory / "cluster", groups=2, extra=extra) as cluster,
        running_cluster(directory / "spare", 1, groups=1) as spare,
        ExitStack() as archiving,
    ):
        trial = Trial(cluster, spare, folder, seed)
        options = "--every", "0.2", "--lease", "5"
        archiving.enter_context(archiver(cluster, folder, *options))
        trial.write(cluster[1])
        wait_for(cluster[1].has_all_commands)
        trial.index()
        trial.restore_next_point()
        faults, damages = (trial.random.sample(each, len(each)) for each in (FAULTS, DAMAGES))
        for number in range(rounds):
            is_late = trial.random.random() < 0.5
            if is_late:
                archiving.close()
            trial.stop_if_allowed(faults[number % len(faults)])
            trial.damage(damages[number % len(damages)])
            if is_late:
                archiving.enter_context(archiver(cluster, folder, *options))
            trial.restore_next_point()
    return trial.outages


@pytest.mark.timeout(400)
def test_a_node_that_may_stop_is_not_needed_and_a_restore_point_restores(tmp_path: Path) -> None:
    assert outages_of(tmp_path, seed=1, rounds=len(FAULTS))


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", [2, 3])
def test_writes_resume_within_a_few_election_timeouts(tmp_path: Path, seed: int) -> None:
    assert max(outages_of(tmp_path, seed, rounds=12)) < 4 * ELECTION_SECONDS_MAX
