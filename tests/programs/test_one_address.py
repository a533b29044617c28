"""Applications that know one address, with the HAProxy configuration of the failover guide."""

import re
import shutil
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import redis

from tests.cluster.kit import HOST, running_cluster
from tests.cluster.workload import connect
from tests.faults.cluster import cluster_behind_proxies
from tests.programs.environment import MODULES, ask, node_with, running, url_of
from tests.programs.failover import Progress, outages
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

pytestmark = pytest.mark.long

GUIDE = (Path(__file__).parents[2] / "docs/guides/failover.md").read_text()
CELERY_WORKER = "celery --quiet --app balanced_celery worker --concurrency 1 --queues"


@contextmanager
def haproxy(directory, cluster):
    if (program := shutil.which("haproxy")) is None:
        pytest.skip("haproxy is not installed")
    port, path = free_ports(), directory / "haproxy.cfg"
    text = re.search(r"```haproxy\n(.*?)```", GUIDE, re.DOTALL)[1].replace(":6379", f":{port}")
    text = text.replace(":6380\n", f":{free_ports()}\n")
    for node in cluster:
        address = f"node{node.node}:7379 check port 9379"
        assert address in text
        text = text.replace(address, f"{node.endpoint} check port {node.http_port}")
    path.write_text(text)

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port)) == 0

    with subprocess.Popen([program, "-db", "-n", "200", "-f", path]) as process:
        try:
            wait_for(listens, "HAProxy listens")
            yield port
        finally:
            process.kill()


def node_behind(port, cluster):
    """Return the node of this host, after checking that its new connections all go there."""
    with ExitStack() as stack:
        clients = [stack.enter_context(connect(port)) for _ in range(6)]
        (found,) = {client.config_get("port")["port"] for client in clients}
    return next(node for node in cluster if node.client_port == int(found))


def wait_until_safe_to_stop(node):
    command = [Path(sys.executable).with_name("rafter-cli"), "--endpoints", node.endpoint]
    subprocess.run([*command, "node", "wait-safe-to-stop", str(node.node)], check=True, timeout=60)


@pytest.mark.timeout(600)
def test_job_queues_and_subscribers_survive_restarts_a_crash_and_a_partition(tmp_path):
    bound_seconds = int(re.search(r"\*\*within (\d+) seconds\*\*", GUIDE)[1])
    with ExitStack() as stack:
        nodes = cluster_behind_proxies(tmp_path, groups=1)
        cluster, network = stack.enter_context(nodes)
        port, programs = stack.enter_context(haproxy(tmp_path, cluster)), {}

        def start(name, *command):
            log, url = tmp_path / f"{name}.log", f"redis://{HOST}:{port}"
            process = stack.enter_context(running(log, *command, url=url, NODE_PATH=str(MODULES)))
            programs[name] = Progress(process, log)
            programs[name].start()
            stack.callback(programs[name].join, 30)
            stack.callback(process.terminate)

        def all_work_again():
            pauses = outages(programs)
            assert max(pauses.values()) < bound_seconds, pauses

        def restart(node):
            node.start()
            node.wait_ready()

        for role in ("add", "work", "publish", "subscribe"):
            start(role, node_with("bullmq"), "balanced_bullmq.js", role)
        # Celery can lose the task of an interrupted BRPOP, so one queue is served only at the end.
        for queue in ("live", "stored"):
            start(queue, "python", "balanced_celery.py", queue)
        start("live worker", *CELERY_WORKER.split(), "live")
        outages(programs)

        for node in cluster:
            wait_until_safe_to_stop(node)
            assert node.terminate() == 0
            all_work_again()
            restart(node)
        leader = node_behind(port, cluster)
        wait_until_safe_to_stop(leader)
        with connect(port) as client:
            client.execute_command("RAFTER.LEAD", 1, leader.node)
        leader.kill()
        all_work_again()
        restart(leader)
        used = node_behind(port, cluster)
        wait_until_safe_to_stop(used)
        with connect(port) as client:
            network.cut_off(used.node)
            all_work_again()
            wait_for(lambda: client.pubsub_numsub("numbers")[0][1], "it listens at the majority")
        assert node_behind(port, cluster) is not used
        all_work_again()

        start("stored worker", *CELERY_WORKER.split(), "stored", "--hostname", "second")
        sent = {name: set(progress.numbers) for name, progress in programs.items()}

        def missing(producer, worker):
            return sent[producer] - set(programs[worker].numbers)

        wait_for(lambda: not missing("add", "work"), "BullMQ has run all jobs", 120)
        wait_for(lambda: not missing("stored", "stored worker"), "Celery has run all tasks", 120)
        wait_for(lambda: len(missing("live", "live worker")) <= 2, "one task per fault", 120)


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("tasks", "worker"),
    [
        ("celery_tasks", "celery --quiet -A celery_tasks worker --concurrency 1"),
        ("rq_tasks", "rq worker --url {url}"),
    ],
)
def test_an_idle_worker_survives_the_loss_of_the_majority(tmp_path, tasks, worker):
    with running_cluster(tmp_path, groups=1) as cluster:
        log, url, others = tmp_path / "log", url_of(cluster[1]), [cluster[2], cluster[3]]

        def squares():
            with running(log, "python", "square_requests.py", tasks, 2, url=url) as client:
                return ask(client, log, 2)

        def is_idle():
            # The count of blocked clients would include one that has just waited for a result.
            with redis.Redis.from_url(url) as client:
                blocked = {each["cmd"] for each in client.client_list() if "b" in each["flags"]}
            return blocked & {"blmove", "blpop", "brpop"}

        with running(log, *worker.format(url=url).split(), url=url) as process:
            assert squares() == ["1", "4"]
            wait_for(is_idle, "the worker is idle")
            for node in others:
                node.kill()
            time.sleep(15)  # the outage: longer than the disconnection plus a request timeout
            assert process.poll() is None, log.read_text()[-3000:]
            for node in others:
                node.start()
            for node in cluster:
                node.wait_ready()
            assert squares() == ["1", "4"]
