"""This version agrees with the releases of feature levels from 2 on."""

import os
import pickle
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from rafter_core.features import ENTRY_RULES_LEVEL, FEATURE_LEVEL_MIN, FEEDS_LEVEL
from rafter_core.sessions.batch import Batch, pack_payload, with_trailer
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.state.feed_definition import FeedDefinition
from rafter_kv.slot_table import initial_table
from tests.cluster.kit import Cluster, Node
from tests.cluster.releases import INSTALLED, RELEASES, packages_of
from tests.cluster.status import assert_replicas_agree, cli_passes
from tests.cluster.upgrades import log_replay
from tests.cluster.workload import Workload, connect, missing_writes
from tests.kv.command_templates import GENERIC, RELOCATING, TEMPLATES, Command, expand, filling
from tests.kv.data.state.kit import keys_in_first_buckets
from tests.support.scale import scaled
from tests.support.waiting import wait_for

NOW_MS = 1_000_000
OMITTED = (b"FLUSH", b"SWAPDB", b"MEMORY", b"RAFTER.", b"BL", b"BR", b"BZ")


@pytest.fixture(scope="module", params=RELEASES)
def level(request: pytest.FixtureRequest) -> int:
    return int(request.param)


@pytest.fixture(scope="module")
def old_version(level: int) -> Path:
    return packages_of(RELEASES[level])


def batches(seed: int, sizes: tuple[int, ...], level: int = 2) -> Iterator[list[Command]]:
    """Yield commands up to a level on values of all types, and on crowded buckets."""
    draw, crowded = Random(seed), keys_in_first_buckets(2, 400)
    for size in sizes:
        yield [[b"SET", key, key, b"PX", b"%d00" % draw.randint(1, 3)] for key in crowded]
        yield [[b"SCAN", b"%d" % draw.randrange(2 << 24), b"COUNT", b"%d" % n] for n in (1, 9, 300)]
        for kind in sorted(TEMPLATES.keys() - {"script", "json", "bloom", "search"}):
            keys = [f"{kind}:{size}:{number}".encode() for number in range(2)]
            for key in keys:
                yield [expand(each, draw, [key], size, NOW_MS) for each in filling(kind, size)]
            templates = TEMPLATES[kind].split(";")
            templates += draw.sample(f"{GENERIC};{RELOCATING}".split(";"), 5)
            for template in draw.sample(templates, len(templates)):
                command = expand(template, draw, draw.sample(keys, 2), size, NOW_MS)
                if DATA_COMMANDS[command[0]].level <= level and not command[0].startswith(OMITTED):
                    yield [command, [b"DBSIZE"], [b"RANDOMKEY"]]


@pytest.mark.parametrize("seed", range(scaled(1, 6)))
def test_both_versions_replay_a_log_alike_and_agree_on_snapshots(
    old_version: Path, level: int, seed: int
) -> None:
    written = [*batches(seed, scaled((8, 1100), (8, 140, 5000)), level)]
    if level >= FEEDS_LEVEL:
        feed = FeedDefinition(0, b"changes", has_values=True, maxlen=3000).pack()
        written.insert(0, [[b"RAFTER.FEEDCREATE", feed, b"7", b"0", b"1", initial_table(1).pack()]])
    log = [
        pack_payload(NOW_MS + index, [Batch(1, 1, index, index, [[TOGETHER], *commands])])
        for index, commands in enumerate(written, 1)
    ]
    if level >= ENTRY_RULES_LEVEL:
        log = [with_trailer(payload, [1 << 61, [], level]) for payload in log]
    replies, state, snapshot = log_replay.replay(log, level)
    output = subprocess.check_output(
        [sys.executable, log_replay.__file__],
        input=pickle.dumps((log, level, snapshot if level >= FEATURE_LEVEL_MIN else None)),
        env={**os.environ, "PYTHONPATH": str(old_version)},
    )
    (old_replies, old_state, old_snapshot), loaded_by_old = pickle.loads(output)
    assert replies == old_replies
    assert state == old_state == loaded_by_old == log_replay.load(old_snapshot)


def write_all_types(node: Node, seed: int) -> None:
    with connect(node.client_port, seconds=30.0) as client:
        pipeline = client.pipeline(transaction=False)
        for commands in batches(seed, (8, 2600)):
            for name, *arguments in commands:
                pipeline.execute_command(name.partition(b"|")[0], *arguments)
        pipeline.execute(raise_on_error=False)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_rolling_upgrade_under_load_raises_no_integrity_alarm(tmp_path: Path) -> None:
    old_version = packages_of(RELEASES[FEATURE_LEVEL_MIN])
    extra = {"storage": "check_interval_seconds = 3", "snapshot": "log_bytes = 262144"}
    cluster = Cluster(tmp_path, 3, groups=1, extra=extra)
    first, _, last = cluster
    try:
        cluster.start(old_version)
        write_all_types(first, 0)
        with Workload([node.client_port for node in cluster], 3, rest_seconds=0.01) as workload:
            for node in cluster:
                assert node.terminate() == 0
                if node is last:
                    for seed in range(4, 10):
                        write_all_types(first, seed)
                    last.start(packages=old_version)
                    wait_for(lambda: last.metric(INSTALLED), "the old node gets a snapshot", 60)
                    assert_replicas_agree(cluster)
                    assert last.terminate() == 0
                node.start()
                node.wait_ready()
                write_all_types(node, node.node)
                assert cli_passes(cluster, "reshard", str(1 + node.node % 2))
                assert_replicas_agree(cluster)
        assert all(node.has_all_commands() for node in cluster)
        assert missing_writes(last.client_port, workload.acknowledged()) == []
    finally:
        cluster.stop()
