"""`numbered_jobs.py celery|rq` sends jobs, and prints their numbers, as the workers do."""

# ruff: noqa: T201 - the output is the result

import os
import sys
import time

import redis
from celery import Celery
from rq import Queue

URL = os.environ["REDIS_URL"]
app = Celery("numbered_jobs", broker=URL, backend=URL)


def show(number: int) -> None:
    os.write(1, b"%d\n" % number)  # a worker of Celery redirects sys.stdout


task = app.task(show, name="show")

if __name__ == "__main__":
    queue = Queue(connection=redis.Redis.from_url(URL))
    for sent in range(1, 10_000):
        if sys.argv[1] == "celery":
            task.delay(sent).get()
        else:
            queue.enqueue("numbered_jobs.show", sent)
        print(sent, flush=True)
        time.sleep(0.2)  # sets the rate of the load
