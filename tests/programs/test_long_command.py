"""Celery, RQ and BullMQ, with their defaults, finish jobs behind another client's long command."""

import contextlib
import signal
import time

from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect
from tests.programs.job_queues import SECONDS_MAX, JobQueue
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

LONG_SECONDS = 4.5
"""Beyond the request timeout."""
DEFAULTS = {
    "celery": """
from celery import Celery
app = Celery("tasks", broker="redis://rafter:7379", backend="redis://rafter:7379")
""",
    "rq": """
from redis import Redis
from rq import Queue
queue = Queue(connection=Redis.from_url("redis://rafter:7379"))
""",
    "bullmq": """
const { Queue, Worker } = require("bullmq");
const options = { connection: { host: "rafter", port: 7379 } };
""",
}
RQ_WORKER = "rq worker --url redis://rafter:7379"
ENDLESS = b"redis.call('SET', KEYS[1], 1) while true do end"


def test_workers_finish_their_jobs_behind_a_command_that_outlasts_the_timeout(tmp_path):
    settings = {"client": f"script_cpu_seconds = {SECONDS_MAX}"}
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(running_cluster(tmp_path, 1, groups=1, extra=settings))
        port = cluster[1].client_port
        client, owner = stack.enter_context(connect(port)), stack.enter_context(RawClient(port))
        queues = [JobQueue(name, tmp_path, port, DEFAULTS[name], RQ_WORKER) for name in DEFAULTS]
        for queue in queues:
            queue.start(stack)
        for queue in queues:
            queue.add(2)
            wait_for(queue.runs, f"{queue.name} begins its job", SECONDS_MAX)

        def waiting(reason):
            return sum(reason in each.get("wait", "") for each in client.client_list())

        # A write that shared the script's batch could not wait, so none may be on its way.
        for queue in queues:
            queue.worker.send_signal(signal.SIGSTOP)
        try:
            client.set("earlier writes", "are answered")
            owner.send(request(b"EVAL", ENDLESS, b"1", b"key"))
            wait_for(lambda: waiting("long_command"), "the script runs", SECONDS_MAX)
        finally:
            for queue in queues:
                queue.worker.send_signal(signal.SIGCONT)
        (tmp_path / "gate").touch()
        wait_for(lambda: waiting("long_command") > len(queues), "the workers wait", SECONDS_MAX)
        time.sleep(LONG_SECONDS)  # nothing is to happen
        client.script_kill()
        for queue in queues:
            assert queue.result() == "4", queue.log()
            queue.assert_goes_on()
            assert "Error" not in queue.log()
