"""Tasks of rq. `rq worker` executes them."""

import os
from collections.abc import Callable

import redis
from rq import Queue

# The default timeout of the socket would end the wait for a result early.
queue = Queue(connection=redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=70))


def square(number: int) -> int:
    """Return the square."""
    return number * number


def ask(number: int) -> Callable[[], int]:
    """Ask for a square."""
    job = queue.enqueue(square, number)
    return lambda: job.latest_result(timeout=60).return_value
