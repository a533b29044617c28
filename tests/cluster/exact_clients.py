"""Workloads that know the exact reply to each of their commands.

Each is a generator that sets up its keys, and then takes one checked step per iteration.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import count
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.cluster.kit import HOST
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

Steps = Iterator[None]
STILL_DATABASES = (3, 15)
"""Their keys never change after `fill_still`."""
_ADD = "local r = {} for i, k in ipairs(keys) do r[i] = redis.call('INCR', k) end return r"


class Clients(ExitStack):
    """Opens connections to one node that never retry, and closes them in the end."""

    def __init__(self, port: int) -> None:
        super().__init__()
        self.port = port

    def open(self, database: int = 0) -> Any:
        retry = Retry(NoBackoff(), 0)
        client = redis.Redis(HOST, self.port, database, socket_timeout=60, retry=retry, protocol=2)
        return self.enter_context(client)

    def raw(self) -> Any:
        """Return a connection that can send a command and read the reply later."""
        return self.open().connection_pool.get_connection()


def _reply_or_error(connection: Any) -> Any:
    try:
        return connection.read_response()
    except redis.ResponseError as error:
        return error


def names(prefix: str, number: int) -> list[bytes]:
    return [f"{at}:{prefix}".encode() for at in range(number)]


def fill_still(client: Any) -> None:
    pipeline = client.pipeline(transaction=False)
    for at in range(16):
        members = names("member", 300 if at == 0 else 3)
        pipeline.set(f"string{at}", b"".join(members)).pfadd(f"log{at}", *members)
        pipeline.rpush(f"list{at}", *members).sadd(f"set{at}", *members)
        pipeline.hset(f"hash{at}", mapping=dict.fromkeys(members, at))
        pipeline.zadd(f"zset{at}", dict.fromkeys(members, at / 3))
        pipeline.xadd(f"stream{at}", {"f": at}).xgroup_create(f"stream{at}", "g", "0")
        pipeline.xreadgroup("g", "c", {f"stream{at}": ">"})
        for kind in ("string", "list", "set", "hash", "zset", "stream") if at % 2 else ():
            pipeline.expire(f"{kind}{at}", 3600 + at)
    pipeline.execute()


def read_still(client: Any) -> list[Any]:
    pipeline = client.pipeline(transaction=False)
    for at in range(16):
        pipeline.get(f"string{at}").pfcount(f"log{at}").lrange(f"list{at}", 0, -1)
        pipeline.smembers(f"set{at}").hgetall(f"hash{at}")
        pipeline.zrange(f"zset{at}", 0, -1, withscores=True)
        pipeline.xrange(f"stream{at}").xpending(f"stream{at}", "g")
    for key in sorted(client.keys()):
        pipeline.pexpiretime(key).object("encoding", key)
    return [*pipeline.execute()]


def pipelines(clients: Clients) -> Steps:
    """Keep two pipelines in flight; each reply shows the place of its command in the order."""
    connection, keys = clients.raw(), names("counter", 8)
    for step in count():
        commands: list[Any] = []
        for key in keys:
            commands += [("INCR", key), ("GET", key), ("APPEND", key + b"s", b"%07d" % step)]
            commands += [("GETRANGE", key + b"s", -7, -1)]
        connection.send_packed_command(connection.pack_commands(commands))
        if step:
            expected = [step, b"%d" % step, 7 * step, b"%07d" % (step - 1)] * len(keys)
            assert [_reply_or_error(connection) for _ in commands] == expected
        yield


def transactions(clients: Clients) -> Steps:
    client, other, keys = clients.open(1), clients.open(1), names("account", 4)
    for step in count(1):
        pipeline = client.pipeline()
        for key in keys:
            pipeline.incr(key)
        assert pipeline.execute() == [step] * len(keys)
        assert pipeline.incr("{one}a").incr("{one}b").execute() == [step, step]
        pipeline.watch(*keys)
        other.set(keys[step % len(keys)], step)
        yield
        pipeline.multi()
        with pytest.raises(redis.WatchError):
            pipeline.incr(keys[0]).execute()


def optimistic_counter(clients: Clients) -> Steps:
    """A migration may abort a transaction that watches a key, which then has no effect."""
    client = clients.open()

    def increment(pipeline: Any) -> None:
        value = int(pipeline.get("watched") or 0)
        pipeline.multi()
        pipeline.set("watched", value + 1).incr("watched too")

    for step in count(1):
        assert client.transaction(increment, "watched") == [True, step]
        assert client.get("watched") == b"%d" % step
        yield


def scripts(clients: Clients) -> Steps:
    client, keys = clients.open(), names("scripted", 3)
    name = client.script_load(f"local keys = KEYS {_ADD}")
    client.function_load(f"#!lua name=l\nredis.register_function('add', function(keys) {_ADD} end)")
    for step in count(0, 3):
        pipeline = client.pipeline(transaction=False).evalsha(name, len(keys), *keys)
        for key in keys:
            pipeline.fcall("add", 1, key).evalsha(name, 1, key)
        assert pipeline.execute() == [[step + 1] * 3, *[[step + 2], [step + 3]] * 3]
        yield


def many_keys(clients: Clients) -> Steps:
    client = clients.open(2)
    for step in count():
        keys, value = names("many", 300 if step % 3 == 0 else 5), b"%d" % step
        pipeline = client.pipeline(transaction=False).set(keys[0], "overwritten")
        pipeline.mset(dict.fromkeys(keys, value)).mget(keys).delete(*keys[2:]).dbsize()
        expected = [True, True, [value] * len(keys), len(keys) - 2, 2]
        assert pipeline.execute(raise_on_error=False) == expected
        if step % 8 == 0:
            assert pipeline.flushdb().exists(*keys).execute() == [True, 0]
        yield


def blocked_workers(clients: Clients) -> Steps:
    client, queues, streams = clients.open(), names("queue", 3), names("events", 2)
    mover, worker, consumer = clients.raw(), clients.raw(), clients.raw()
    for stream in streams:
        client.xgroup_create(stream, "g", mkstream=True)
    for step in count():
        item, queue, stream = b"%d" % step, queues[step % 3], streams[step % 2]
        mover.send_command("BLMOVE", "inbox", queue, "LEFT", "LEFT", 0)
        worker.send_command(
            *(("BLPOP", *queues, 0) if step % 2 else ("BLMPOP", 0, 3, *queues, "LEFT"))
        )
        consumer.send_command("XREADGROUP GROUP g c BLOCK 0 STREAMS", *streams, ">", ">")
        yield
        assert client.rpush("inbox", item) == 1
        entry = client.xadd(stream, {"f": item})
        assert mover.read_response() == item
        assert worker.read_response() == [queue, item if step % 2 else [item]]
        assert consumer.read_response() == [[stream, [[entry, [b"f", item]]]]]


def scans(clients: Clients) -> Steps:
    client = clients.open(STILL_DATABASES[0])
    keys = sorted(client.keys())
    while True:
        found = []
        for key in client.scan_iter(count=8):
            found.append(key)
            if len(found) % 8 == 0:
                assert client.dbsize() == len(keys)
                yield
        assert sorted(found) == sorted(client.keys()) == keys


def hot_list(clients: Clients) -> Steps:
    client, length = clients.open(), 20_000
    client.rpush("hot", *[b"%060d" % at for at in range(length)])
    for step in count():
        pipeline = client.pipeline(transaction=False).rpush("hot", b"%060d" % (length + step))
        assert pipeline.lpop("hot").execute() == [length + 1, b"%060d" % step]
        yield


def client_cache(clients: Clients) -> Steps:
    client, reader, keys = clients.open(), CachingClient(clients.port), names("cached", 8)
    clients.enter_context(reader.connection)

    def is_current() -> bool:
        reader.listen()
        return reader.get(keys[step % 8]).split()[-1] == b"%d" % step

    for step in count():
        client.set(keys[step % 8], step)
        wait_for(is_current, "the cached value is invalidated")
        yield


def cluster_client(clients: Clients) -> Steps:
    """It never refreshes its topology."""
    client: Any = redis.RedisCluster(HOST, clients.port, retry=Retry(NoBackoff(), 0))
    clients.callback(client.disconnect_connection_pools)
    keys, subscriber = names("clustered", 8), clients.raw()
    subscriber.send_command("SSUBSCRIBE", "news")
    subscriber.read_response()
    for step in count(1):
        assert [client.incr(key) for key in keys] == [step] * len(keys)
        assert {*client.scan_iter("*:clustered", count=1000)} == {*keys}
        client.spublish("news", step)
        assert subscriber.read_response() == [b"smessage", b"news", b"%d" % step]
        yield


PLAIN_WORKLOADS: list[Callable[[Clients], Steps]] = [
    pipelines, transactions, optimistic_counter, scripts, many_keys, blocked_workers, scans,
    hot_list, client_cache,
]  # fmt: skip


class CachingClient:
    """GET with a cache, over RESP3."""

    def __init__(self, port: int) -> None:
        self.connection = RawClient(port)
        self.connection.command(b"HELLO", b"3")
        assert self.connection.command(b"CLIENT", b"TRACKING", b"ON") == b"+OK\r\n"
        self.cache: dict[bytes, bytes] = {}
        self.hits = 0

    def get(self, key: bytes) -> bytes:
        """Return the encoded value, from the cache if it is there."""
        if key in self.cache:
            self.hits += 1
        else:
            value = self._ask(request(b"GET", key))
            self.cache[key] = value
        return self.cache[key]

    def listen(self) -> None:
        """Take all invalidations that have come."""
        self._ask(request(b"PING"))

    def _ask(self, command: bytes) -> bytes:
        self.connection.send(command)
        while (reply := self.connection.reply()).startswith(b">"):
            fields = reply.split(b"\r\n")
            assert fields[2] == b"invalidate"
            if fields[3] == b"_":
                self.cache.clear()
            else:
                self.cache.pop(fields[5], None)
        return reply
