"""Tasks of arq. `arq arq_tasks.WorkerSettings` executes them."""

import asyncio
import functools
import os
from collections.abc import Callable

from arq import create_pool
from arq.connections import ArqRedis, RedisSettings

SETTINGS = RedisSettings.from_dsn(os.environ["REDIS_URL"])


async def square(_context: object, number: int) -> int:
    """Return the square."""
    return number * number


class WorkerSettings:
    functions = (square,)
    redis_settings = SETTINGS


runner = asyncio.Runner()


@functools.cache
def pool() -> ArqRedis:
    """Return the connections of this process, which are made when a square is asked for."""
    return runner.run(create_pool(SETTINGS))


def ask(number: int) -> Callable[[], int]:
    """Ask for a square."""
    job = runner.run(pool().enqueue_job("square", number))
    return lambda: runner.run(job.result(timeout=60))
