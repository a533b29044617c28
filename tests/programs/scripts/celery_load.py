"""The Celery side of bench/job_queues.py.

`add COUNT` adds tasks. `work WORKERS` runs worker processes until SIGTERM, and appends the id and
time of each completed task to the file $LEDGER.
"""

import json
import os
import sys
import time
import uuid

import redis
from celery import Celery
from celery.signals import task_postrun

URL = os.environ["REDIS_URL"]
BULK = 100

app = Celery("load", broker=URL, backend=URL)


@app.task
def square(number: int) -> int:
    return number * number


@task_postrun.connect
def record(task_id: str, **_: object) -> None:
    with open(os.environ["LEDGER"], "a") as ledger:
        ledger.write(f"{task_id} {time.monotonic()}\n")


def add(count: int) -> None:
    """Send one task and copy its message under new ids: Celery cannot send tasks in bulk."""
    square.delay(7)
    client = redis.Redis.from_url(URL, decode_responses=True)
    message = str(client.lindex("celery", 0))
    fields = json.loads(message)
    task, tag = fields["headers"]["id"], fields["properties"]["delivery_tag"]
    for added in range(1, count, BULK):
        copies = [
            message.replace(task, str(uuid.uuid4())).replace(tag, str(uuid.uuid4()))
            for _ in range(min(BULK, count - added))
        ]
        client.lpush("celery", *copies)


def work(count: int) -> None:
    app.worker_main(["--quiet", "worker", "--concurrency", str(count)])


if __name__ == "__main__":
    {"add": add, "work": work}[sys.argv[1]](int(sys.argv[2]))
