"""Three nodes, 2 ms apart, under steady load with backups, restarts and a sick disk.

The load is a million sessions, a page cache, BullMQ, a rate limiter, contended scripts, searches,
short connections and a change feed. It needs two idle cores.

The run fails if its events outlast the load, if a job is lost, or if from the second to the last
quarter peak memory grows by 15%, peak disk use by 25% or the median p99 by 50%. Disk use rises and
falls with each compaction, so a much shorter run cannot judge it. At the end a node is replaced.
The aged one may need 30% and 32 MiB more memory than the fresh one, and 50% and 10 s longer to
restart.
"""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import click

from rafter_kv.compilation import describe
from tests.cluster.workload import connect
from tests.faults.cluster import cluster_behind_proxies
from tests.faults.proxy import Faults
from tests.nemesis.cluster import failing_syncs
from tests.programs.environment import PROGRAMS
from tests.soak import load
from tests.soak.report import aging, growth, plot
from tests.support.waiting import wait_for

INTERVALS = 180
REST_SECONDS = 15
DEFAULTS = {"peer": "", "storage": 'segment_bytes = "64MiB"'}
"""Undoes what other tests change."""


def say(text):
    click.echo(f"{time.strftime('%X')} {text}")


def cli_command(cluster, *arguments):
    return [sys.executable, "-m", "rafter_kv.cli", "--endpoints", cluster.endpoints, *arguments]


def cli(cluster, *arguments):
    command = cli_command(cluster, *arguments)
    return subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)


def wait_healthy(cluster):
    wait_for(lambda: cli(cluster, "health").returncode == 0, "the cluster is healthy", 300)


def complete_check(cluster):
    """Return the result of a check, unless a change of leader has interrupted it."""
    done = cli(cluster, "check")
    return None if "not every replica was checked" in done.stderr else done


def backup(cluster):
    with tempfile.TemporaryDirectory() as directory:
        done = cli(cluster, "backup", f"{directory}/backup")
        assert done.returncode == 0, done.stderr


def rolling_restart(cluster):
    for node in cluster:
        assert node.terminate() == 0
        node.start()
        node.wait_ready(300)
        wait_healthy(cluster)


def sick_disk(cluster):
    node = cluster[wait_for(lambda: cluster.leader_of(1), "a leader")]
    with contextlib.ExitStack() as stack:
        for pid in node.shard_pids():
            stack.enter_context(failing_syncs(pid, delay_seconds=0.3))
        time.sleep(40)
        assert cluster.leader_of(1) != node.node, "the sick node still leads"
    wait_healthy(cluster)


EVENTS = (0.05, backup), (0.17, rolling_restart), (0.4, backup), (0.55, sick_disk), (0.85, backup)


@contextlib.contextmanager
def archiving(cluster, folder):
    folder.mkdir()
    with subprocess.Popen(cli_command(cluster, "archive", folder)) as archiver:
        try:
            yield
            assert archiver.poll() is None, "the archiver has ended"
        finally:
            archiver.terminate()


def memory_and_start(cluster, node):
    """Return the MiB of a resting node without its log's cache, and the seconds of a restart."""
    wait_healthy(cluster)
    time.sleep(REST_SECONDS)
    size_bytes = node.metric("rafter_memory_growth_bytes") - node.metric("rafter_wal_tail_bytes")
    node.kill()
    began = time.monotonic()
    node.start()
    node.wait_ready(300)
    return size_bytes / 2**20, time.monotonic() - began


def compare_with_fresh(cluster):
    """Measure a node, replace it with an empty one, and measure that once it has caught up."""
    node = cluster[3]
    say("restarting the aged node")
    aged = memory_and_start(cluster, node)
    say("replacing it with a fresh one")
    assert node.terminate() == 0
    shutil.rmtree(node.data_directory)
    wait_for(lambda: cli(cluster, "node", "replace", "3").returncode == 0, "it is given up", 60)
    node.start()
    node.wait_ready(300)

    def is_replaced():
        nodes = json.loads(cli(cluster, "-o", "json", "status").stdout)["nodes"]
        return not any(each["replacing"] for each in nodes)

    wait_for(is_replaced, "the empty node has all replicas", 300)
    return [*aging(aged, memory_and_start(cluster, node))]


def usage(cluster, directory):
    """Return the MiB of resident memory and of disk that the largest node uses."""
    memory, disk = dict.fromkeys(cluster, 0), dict.fromkeys(cluster, 0)
    for node in cluster:
        with contextlib.suppress(OSError):
            for pid in node.shard_pids() if node.is_running else ():
                pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
                memory[node] += pages * os.sysconf("SC_PAGESIZE")
        with contextlib.suppress(OSError):
            for path in (directory / f"n{node.node}").rglob("*"):
                disk[node] += 512 * path.stat().st_blocks
    return max(memory.values()) / 2**20, max(disk.values()) / 2**20


@contextlib.contextmanager
def operating(cluster, began, seconds):
    """Run the events in turn, and yield their future. Leaving cancels those that have not begun."""
    is_over = threading.Event()

    def operate():
        for fraction, action in EVENTS:
            if is_over.wait(began + fraction * seconds - time.monotonic()):
                return
            say(f"{label(action)} begins")
            action(cluster)
            say(f"{label(action)} is over")

    with ThreadPoolExecutor(1) as operator:
        try:
            yield operator.submit(operate)
        finally:
            is_over.set()


def label(action):
    return action.__name__.replace("_", " ")


def soak(cluster, directory, sessions, seconds):
    """Return the series, the account of the jobs, and whether all events ended under load."""
    began, ports = time.monotonic(), [node.client_port for node in cluster]
    program = ["node", Path(__file__).with_name("jobs.js"), f"redis://{cluster[1].endpoint}"]
    environment = {**os.environ, "NODE_PATH": str(PROGRAMS / "node_modules")}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with (
        archiving(cluster, directory / "archive"),
        subprocess.Popen(program, env=environment, **pipes) as jobs,
        get_context("spawn").Pool(1) as clients,
        operating(cluster, began, seconds) as events,
    ):
        working = clients.apply_async(load.run, (ports, sessions, began + seconds))
        samples = []
        for number in range(1, INTERVALS + 1):
            time.sleep(max(0, began + number / INTERVALS * seconds - time.monotonic()))
            samples.append(usage(cluster, directory))
            if number % 6 == 0:
                memory, disk = samples[-1]
                say(f"{number / INTERVALS:.0%}: memory {memory:.0f} MiB, disk {disk:.0f} MiB")
            if working.ready():
                working.get()
            if events.done():
                events.result()
        is_complete = events.done()
        account = json.loads(jobs.communicate(timeout=300)[0])
        events.result()
        latencies, errors, changes = working.get(600)
    say(f"{len(latencies)} requests, errors {errors}; {changes} changes; jobs {account}")
    intervals = [[0.0] for _ in range(INTERVALS)]
    for moment, latency in latencies:
        intervals[int((moment - began) / seconds * INTERVALS)].append(1000 * latency)
    memory, disk = zip(*samples, strict=True)
    p99 = [sorted(each)[len(each) * 99 // 100] for each in intervals]
    return {"memory, MiB": memory, "disk, MiB": disk, "p99, ms": p99}, account, is_complete


@click.command(help=__doc__)
@click.option("--minutes", default=38.0, show_default=True)
@click.option("--sessions", default=1_000_000, show_default=True)
@click.option("--groups", default=4, show_default=True)
@click.option("--shards", default=len(os.sched_getaffinity(0)), help="By default one per core.")
@click.option("--output", default="build/soak", type=Path, help="For the plot and the logs.")
def main(minutes, sessions, groups, shards, output):
    output.mkdir(parents=True, exist_ok=True)
    options = {"shards": shards, "groups": groups, "extra": DEFAULTS, "start_seconds": 300}
    say(f"starting the nodes, {describe()}")
    with (
        tempfile.TemporaryDirectory() as directory,
        cluster_behind_proxies(Path(directory), **options) as (cluster, network),
    ):
        for proxy in network:
            proxy.set(*[Faults(delay_seconds=0.001)] * 2)
        try:
            with connect(cluster[1].client_port, seconds=60) as client:
                for count in load.preparing(client, sessions):
                    say(f"{count:,} of {sessions:,} sessions are written")
            series, account, is_complete = soak(cluster, Path(directory), sessions, 60 * minutes)
            garbage = sum(node.metric("rafter_garbage_objects_total") for node in cluster)
            passes = sum(node.metric("rafter_defragmentations_total") for node in cluster)
            say(f"{garbage:.0f} objects in reference cycles, {passes:.0f} defragmentations")
            say("comparing the replicas")
            check = wait_for(lambda: complete_check(cluster), "all replicas are checked", 600)
            compared = compare_with_fresh(cluster)
        finally:
            logs = "".join(node.log() for node in cluster)
            (output / "nodes.log").write_text(logs)
    labels = [(fraction, label(action)) for fraction, action in EVENTS]
    (output / "soak.svg").write_text(plot(series, labels, minutes))
    problems = re.findall(".*Traceback.*", logs) + [check.stdout + check.stderr] * bool(
        check.returncode
    )
    if not is_complete:
        problems.append("no verdict: the events outlasted the load; raise --minutes")
    if account["lost"] or not account["added"]:
        problems.append("jobs are missing")
    for name, early, late, has_grown in growth(series):
        click.echo(f"{name}: {early:,.0f} in the second quarter, {late:,.0f} in the last")
        problems += [f"{name}: does not level off"] * has_grown
    for name, aged, fresh, shows in compared:
        click.echo(f"{name}: {aged:,.1f} for the aged node, {fresh:,.1f} for a fresh replica")
        problems += [f"{name}: depends on the node's history"] * shows
    sys.exit("\n".join(problems) or 0)


if __name__ == "__main__":
    main()
