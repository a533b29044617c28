"""Nodes with many cores, under limits that are ample for Redis."""

import json
import os
import signal
from contextlib import closing
from pathlib import Path

import pytest

from tests.cluster.kit import Node, running_cluster
from tests.cluster.large_machine import Machine, NodeOnMachine, running_on
from tests.cluster.resident import MIB
from tests.cluster.workload import connect
from tests.support import warm
from tests.support.waiting import wait_for

SMALL_SEGMENTS = "storage.segment_bytes=8mb"
SECOND_OF_FOUR_DIES = """
import os
from rafterd.supervisor import supervisor
def receive_ends(control, count, receive=supervisor.receive_ends):
    if count == 2:
        receive(control, {taken})
        os._exit(9)
    return receive(control, count)
supervisor.receive_ends = receive_ends
"""


def count_at_each_shard(node: Node) -> int:
    for shard in range(len(node.shard_pids())):
        with closing(connect(node.client_port + 1 + shard)) as client:
            count = client.incr("count")
    return count


def test_many_shards_start_and_restart_within_few_descriptors(tmp_path: Path) -> None:
    with running_on(Machine(32, 16384, open_files=192), tmp_path, SMALL_SEGMENTS) as node:
        assert 'shards=12 limit="open files" cores=32' in node.log()
        assert count_at_each_shard(node) == 12
        for pid in node.shard_pids():
            os.kill(pid, signal.SIGKILL)
        wait_for(lambda: node.log().count("shard serves") == 24, "all shards serve again", 60)
        node.wait_ready()
        assert count_at_each_shard(node) == 24


@pytest.mark.parametrize("taken", [0, 1, 2])
def test_a_shard_that_dies_while_it_takes_its_links_is_restarted(
    tmp_path: Path, taken: int
) -> None:
    node = NodeOnMachine(Machine(4, 16384), tmp_path)
    program = tmp_path / f"{node.module}.py"
    fault = SECOND_OF_FOUR_DIES.format(taken=taken)
    program.write_text(program.read_text().replace("\nmain()", f"{fault}main()"))
    node.start(arguments=[f"--set={SMALL_SEGMENTS}"])
    try:
        node.wait_ready()
        assert count_at_each_shard(node) == 4
        assert node.log().count("shard died") == 1
    finally:
        node.kill()


def test_idle_shards_take_little_and_their_shared_pages_count_once(tmp_path: Path) -> None:
    settings = SMALL_SEGMENTS, "node.maxmemory=50%"
    with running_on(Machine(64, 2048), tmp_path, *settings) as node:
        assert "shards=8 limit=memory cores=64" in node.log()
        with closing(connect(node.client_port)) as client:

            def ratio() -> float:
                return int(client.info("memory")["used_memory_rss"]) / node.footprint().memory_bytes

            wait_for(lambda: 0.9 < ratio() < 1.1, "used_memory_rss is what the kernel says", 60)
        _, disk_bytes, _, anonymous_bytes = node.footprint()
        assert disk_bytes < (2 * 16 + 1) * MIB, "two shards have a group"
        assert 0 < anonymous_bytes < (80 + 8 * 15) * MIB


def test_too_many_shards_for_the_descriptors_end_with_advice(tmp_path: Path) -> None:
    node = NodeOnMachine(Machine(16, 16384, open_files=80), tmp_path)
    node.start(arguments=["--shards=16", f"--set={SMALL_SEGMENTS}"])
    try:
        assert node.process is not None
        assert node.process.wait(60) == 1
    finally:
        node.kill()
    assert "lower node.shards" in node.log()
    assert "Traceback" not in node.log()


@pytest.mark.long
@pytest.mark.parametrize("initial_groups", [1, 9])
def test_nine_groups_are_led_by_all_nine_shards(tmp_path: Path, initial_groups: int) -> None:
    with running_cluster(tmp_path, 3, shards=3, groups=initial_groups) as cluster:

        def run(*words: str) -> bytes:
            done = warm.run(
                "rafter_kv.tools.cli.commands", "--endpoints", cluster.endpoints, *words
            )
            assert done.returncode == 0, done.stderr
            return done.stdout

        def leading_shards() -> set[tuple[int, int]]:
            groups = json.loads(run("-o", "json", "leader", "list"))
            return {(each["leader"], each["group"] % 3) for each in groups if each["leader"]}

        run("reshard", "9")
        wait_for(lambda: len(leading_shards()) == 9, "each shard leads a group", 60)
