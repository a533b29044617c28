"""Increments a counter through Sentinel, with `redis-py` or `django-redis`, and prints it."""

# ruff: noqa: T201 - the output is the result

import os
import sys
import time
from collections.abc import Callable

import redis
from django.conf import settings
from django.core.cache import cache

SENTINELS = [("127.0.0.1", int(port)) for port in os.environ["SENTINEL_PORTS"].split()]
PASSWORD = os.environ["PASSWORD"]
TIMEOUT = float(os.environ["TIMEOUT"])
SENTINEL_OPTIONS = {
    "password": os.environ["SENTINEL_PASSWORD"],
    "socket_timeout": TIMEOUT,
    "retry": None,
}


def with_redis_py() -> Callable[[], object]:
    sentinel = redis.Sentinel(SENTINELS, sentinel_kwargs=SENTINEL_OPTIONS)
    master = sentinel.master_for("mymaster", password=PASSWORD, socket_timeout=TIMEOUT)
    return lambda: master.incr("redis-py")


def with_django_redis() -> Callable[[], object]:
    options = {
        "CLIENT_CLASS": "django_redis.client.SentinelClient",
        "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
        "SENTINELS": SENTINELS,
        "SENTINEL_KWARGS": SENTINEL_OPTIONS,
        "PASSWORD": PASSWORD,
        "SOCKET_TIMEOUT": TIMEOUT,
    }
    backend = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": "redis://mymaster/1"}
    settings.configure(CACHES={"default": {**backend, "OPTIONS": options}})

    def increment() -> object:
        cache.incr("django", ignore_key_check=True)
        return cache.get("django")  # asks for a replica

    return increment


if __name__ == "__main__":
    step = {"redis-py": with_redis_py, "django-redis": with_django_redis}[sys.argv[1]]()
    while True:
        try:
            print(step(), flush=True)
        except redis.RedisError as error:
            print(repr(error), file=sys.stderr)
        time.sleep(0.1)
