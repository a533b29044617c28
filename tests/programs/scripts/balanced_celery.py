"""Prints the number of each task that it has sent, or as a Celery worker, executed."""

# ruff: noqa: T201 - the output is the result

import os
import sys
import time

from celery import Celery

app = Celery("balanced_celery", broker=os.environ["REDIS_URL"])
app.conf.update(
    task_acks_late=True,
    worker_prefetch_multiplier=1000,  # at this limit, a worker pauses for seconds
    worker_redirect_stdouts=False,
    broker_transport_options={"visibility_timeout": 10},
)


@app.task
def show(number: int) -> None:
    print(number, flush=True)


if __name__ == "__main__":
    for sent in range(1, 10_000):
        try:
            show.apply_async((sent,), queue=sys.argv[1])
            print(sent, flush=True)
        except Exception as error:  # noqa: BLE001 - Celery, kombu and redis-py each have their own
            print(repr(error), file=sys.stderr)
        time.sleep(0.1)
