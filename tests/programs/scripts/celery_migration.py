"""The application of docs/guides/migrating.md: it knows only the sentinels in $BROKER.

As a script it takes lines: `add FIRST END` queues jobs, `collect FIRST END` prints their results.
"""

import os
import sys
import time

from celery import Celery

OPTIONS = {"master_name": "mymaster", "visibility_timeout": 5}

app = Celery("migration", broker=os.environ["BROKER"], backend=os.environ["BROKER"])
app.conf.update(
    broker_transport_options=OPTIONS,
    result_backend_transport_options=OPTIONS,
    result_backend_always_retry=True,
    task_acks_late=True,
)


@app.task(name="square")
def square(number: int) -> int:
    """Return the square, and record the execution in the file $LEDGER."""
    with open(os.environ["LEDGER"], "a") as ledger:
        ledger.write(f"{number}\n")
    return number * number


def result_of(number: int) -> int:
    """Wait for the stored result of a job."""
    end = time.monotonic() + 60
    while (found := app.backend.get_task_meta(f"job-{number}"))["status"] != "SUCCESS":
        assert time.monotonic() < end, f"job {number}: {found}"
        time.sleep(0.05)
    return int(found["result"])


if __name__ == "__main__":
    for line in sys.stdin:
        action, first, last = line.split()
        numbers = range(int(first), int(last))
        if action == "add":
            found = [len([square.apply_async((n,), task_id=f"job-{n}") for n in numbers])]
        else:
            found = [*map(result_of, numbers)]
        sys.stdout.write(" ".join(map(str, found)) + "\n")
        sys.stdout.flush()
