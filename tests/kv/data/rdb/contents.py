"""All data of a server, read by ordinary commands: independent of the code for RDB."""

from contextlib import closing
from typing import Any

from rafter_kv.data.rdb.values import StreamData
from tests.kv.data.rdb import redis_values
from tests.kv.data.rdb.redis_values import ask
from tests.support.redis_server import RealRedis

LIBRARY = "#!lua name=moved\nredis.register_function('moved', function() return 7 end)"
LATER = 4_000_000_000_000


def call(port: int, *arguments: bytes | int | str) -> Any:
    """Run one command on a new connection."""
    with closing(RealRedis(port)) as server:
        return ask(server, *arguments)


def play(server: RealRedis, script: str) -> None:
    """Run commands that are separated by semicolons. None may fail."""
    for command in script.split(";"):
        ask(server, *command.split())


def contents(port: int) -> dict[tuple[int, bytes], object]:
    """Return values and deadlines by database and key, without the idle times of consumers."""
    found: dict[tuple[int, bytes], object] = {}
    with closing(RealRedis(port)) as server:
        for database in range(16):
            ask(server, "SELECT", database)
            for key in redis_values.keys(server):
                value = redis_values.read(server, key)
                for group in value.groups if isinstance(value, StreamData) else ():
                    group.consumers = [
                        each._replace(seen_ms=0, active_ms=0) for each in group.consumers
                    ]
                found[database, key] = value, ask(server, "PEXPIRETIME", key)
    return found
