"""Programs that find their node through Sentinel. bench/failover.py measures how fast."""

import os
import shutil
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from bench.compare.load import GOPATH
from tests.cluster.kit import Cluster, running_cluster
from tests.programs.environment import SCRIPTS
from tests.programs.failover import (
    CLIENT_LOGIN,
    Drill,
    missing_programs,
    running_drill,
    running_programs,
)
from tests.support.ports import free_ports


def test_sentinel_clients_survive_a_killed_and_a_frozen_master(tmp_path: Path) -> None:
    if missing := missing_programs():
        pytest.skip(f"not installed: {', '.join(missing)}")
    with running_drill(tmp_path, groups=3) as drill:
        killed = drill.master()
        drill.fail(killed, signal.SIGKILL)
        killed.kill()
        killed.start()
        killed.wait_ready()
        # The worker needs a dozen timeouts to leave a frozen node: `make bench-failover` waits.
        del drill.programs["Celery results"]
        drill.fail(drill.master(), signal.SIGSTOP)
    for name, progress in drill.programs.items():
        assert progress.numbers == sorted(set(progress.numbers)), f"{name} lost a write"


@pytest.fixture(scope="module")
def clients(module_path: Path) -> dict[str, str]:
    """The commands of a publisher and a subscriber for each of three clients."""
    php, go, binary = shutil.which("php"), shutil.which("go"), module_path / "go-redis"
    libraries = GOPATH / "src/gopkg.in/redis.v5", Path("/usr/share/php/Predis")
    if missing_programs() or not (php and go and all(map(Path.exists, libraries))):
        pytest.skip("node-redis, Predis or go-redis is not installed")
    environment = {**os.environ, "GO111MODULE": "off", "GOPATH": str(GOPATH)}
    subprocess.check_call(
        [go, "build", "-o", binary, SCRIPTS / "sentinel_go_redis.go"], env=environment
    )
    commands = {
        "node-redis": "node sentinel_node_redis.js",
        "Predis": f"{php} sentinel_predis.php",
        "go-redis": binary,
    }
    roles = "publish", "subscribe"
    return {f"{name} {role}": f"{commands[name]} {role}" for name in commands for role in roles}


@pytest.mark.long
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
@pytest.mark.parametrize("asks_master", [False, True])
def test_publishers_and_subscribers_skip_a_cut_off_sentinel_and_follow_a_failover(
    tmp_path: Path, clients: dict[str, str], fault: signal.Signals, asks_master: bool
) -> None:
    ports, cut_off_port = {node: free_ports() for node in (1, 2, 3)}, free_ports()
    # Debian's Predis and go-redis cannot log in to a sentinel.
    login = f'requirepass = "{CLIENT_LOGIN}"'
    extra = {node: {"client": f"{login}\nsentinel_port = {port}"} for node, port in ports.items()}
    with ExitStack() as stack:
        (tmp_path / "minority").mkdir()
        minority = Cluster(
            tmp_path / "minority", 3, extra={"client": f"sentinel_port = {cut_off_port}"}
        )
        stack.callback(minority.stop)
        minority[1].start()
        drill = Drill(stack.enter_context(running_cluster(tmp_path, extra_of_node=extra)), ports)
        master = drill.master()
        order = sorted(ports.values(), key=lambda port: (port == ports[master.node]) != asks_master)
        drill.programs = stack.enter_context(
            running_programs(tmp_path, [cut_off_port, *order], clients)
        )
        drill.fail(master, fault)
        assert minority[1].is_running
    for name, progress in drill.programs.items():
        if name.endswith("publish"):
            assert progress.numbers == sorted(set(progress.numbers)), f"{name} lost a write"
