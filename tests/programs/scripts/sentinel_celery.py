"""Celery through Sentinel. The script prints the tasks that it could `send`, or their `results`."""

# ruff: noqa: T201 - the output is the result

import itertools
import os
import sys
import time

from celery import Celery

URL = ";".join(
    f"sentinel://:{os.environ['PASSWORD']}@127.0.0.1:{port}/2"
    for port in os.environ["SENTINEL_PORTS"].split()
)
TIMEOUT = float(os.environ["TIMEOUT"])
OPTIONS = {
    "master_name": "mymaster",
    "socket_timeout": TIMEOUT,
    "health_check_interval": 1,  # the worker's BRPOP ignores socket_timeout
    "sentinel_kwargs": {
        "password": os.environ["SENTINEL_PASSWORD"],
        "socket_timeout": TIMEOUT,
        "retry": None,
    },
}

app = Celery("sentinel_celery", broker=URL, backend=URL)
app.conf.update(
    broker_transport_options=OPTIONS,
    result_backend_transport_options=OPTIONS,
    redis_socket_timeout=TIMEOUT,
    result_backend_always_retry=True,
)


@app.task
def echo(number: int) -> int:
    return number


def round_trip(number: int) -> object:
    """Poll for the result: `get` would wait on a subscription, which never leaves a frozen node."""
    result, deadline = echo.delay(number), time.monotonic() + TIMEOUT
    while not result.successful():
        if time.monotonic() > deadline:
            raise TimeoutError(f"task {number}")
        time.sleep(0.05)
    return result.result


if __name__ == "__main__":
    for sent in itertools.count(1):
        try:
            if sys.argv[1] == "send":
                echo.apply_async((sent,), queue="unserved", ignore_result=True)
                print(sent, flush=True)
            else:
                print(round_trip(sent), flush=True)
        except Exception as error:  # noqa: BLE001 - Celery, kombu and redis-py each have their own
            print(repr(error), file=sys.stderr)
        time.sleep(0.1)
