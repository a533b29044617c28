"""Applications with their default settings, behind gateways, notice no failover."""

import contextlib
import itertools
import os
import re
import signal
from pathlib import Path

import pytest

from tests.cluster.gateways import running_gateway
from tests.cluster.kit import running_cluster
from tests.programs.environment import MODULES, node_with, running, url_of
from tests.programs.failover import RECOVERY_SECONDS, Progress, outages
from tests.support.waiting import wait_for

FAILURES = 20
PAIRS = {
    "BullMQ": ("node balanced_bullmq.js add", "node balanced_bullmq.js work"),
    "Pub/Sub": ("node balanced_bullmq.js publish", "node balanced_bullmq.js subscribe"),
    "Bull": ("node numbered_listeners.js add", "node numbered_listeners.js work"),
    "Socket.IO": ("node numbered_listeners.js ask", "node numbered_listeners.js answer"),
    "Celery": ("python numbered_jobs.py celery", "celery --quiet --app numbered_jobs worker -c 1"),
    "RQ": ("python numbered_jobs.py rq", "rq worker --quiet --url {url}"),
    "ioredis": ("node numbered_ioredis.js",),
}
"""A producer at one gateway, and its consumer at another. Each prints 1, 2, 3 and so on."""


@pytest.mark.long
@pytest.mark.timeout(900)
def test_no_job_fails_repeats_or_vanishes_in_leader_failures_and_a_rolling_restart(
    tmp_path: Path,
) -> None:
    programs: dict[str, Progress] = {}
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(running_cluster(tmp_path, groups=1))
        urls = []
        for name in ("producers", "consumers"):
            (tmp_path / name).mkdir()
            gateway = stack.enter_context(running_gateway(cluster, tmp_path / name))
            gateway.wait_ready()
            urls.append(url_of(gateway))
        for name, lines in PAIRS.items():
            for side, line in reversed([*enumerate(lines)]):
                command, *arguments = line.format(url=urls[side]).split()
                command = node_with("bull") if command == "node" else command
                log = tmp_path / f"{name.replace('/', '')} {side}.errors"
                program = running(log, command, *arguments, url=urls[side], NODE_PATH=str(MODULES))
                process = stack.enter_context(program)
                programs[log.stem] = Progress(process, log)
                programs[log.stem].start()
        outages(programs)
        faults = itertools.cycle((signal.SIGKILL, signal.SIGSTOP))
        for fault in itertools.islice(faults, FAILURES):
            leader = cluster[wait_for(lambda: cluster.leader_of(1), "a leader", RECOVERY_SECONDS)]
            assert leader.process is not None
            pids = leader.process.pid, *leader.shard_pids()
            for pid in pids:
                os.kill(pid, fault)
            outages(programs)
            if fault == signal.SIGKILL:
                leader.kill()
                leader.start()
            else:
                for pid in pids:
                    os.kill(pid, signal.SIGCONT)
            leader.wait_ready()
            outages(programs)
        for node in cluster:
            assert node.terminate() == 0
            node.start()
            node.wait_ready()
            outages(programs)
        errors = {path.stem: path.read_text() for path in tmp_path.glob("*.errors")}
        found = {name: [*progress.numbers] for name, progress in programs.items()}
    assert not {name: text for name, text in errors.items() if re.search("Error|WARNING", text)}
    for name, numbers in found.items():
        first = numbers[0] if name == "PubSub 1" else 1  # it may subscribe after the first message
        assert numbers == [*range(first, first + len(numbers))], name
