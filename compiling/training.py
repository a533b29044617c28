"""The workload of the profile-guided build: short-lived clusters on loopback, and their clients.

It resembles applications, not benchmarks: caches, counters, queues, scripts, transactions and
messages, from one client and many, with and without pipelines, at the leader and at other nodes.
Its argument is the directory for `compiling.trainee`.
"""

from __future__ import annotations

import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from hashlib import sha1
from pathlib import Path

import hiredis

SECONDS_MAX = 300
"""For a start, a stop or a reply: a build may have a small share of a busy machine."""
KEYS = 5000
JOB = """
local job = KEYS[1] .. ':' .. redis.call('INCR', KEYS[1] .. ':id')
local options = cmsgpack.unpack(cmsgpack.pack({attempts = 3, token = 'token', delay = false}))
redis.call('HSET', job, 'name', 'mail', 'data', ARGV[1], 'options', cjson.encode(options))
redis.call('HMSET', job, 'attempts', 0, 'timestamp', 1800000000000)
redis.call('XTRIM', KEYS[1] .. ':events', 'MAXLEN', '~', redis.call('HGET', job, 'keep') or 100)
redis.call('LPUSH', KEYS[1] .. ':wait', job)
redis.call('XADD', KEYS[1] .. ':events', 'MAXLEN', '~', 100, '*', 'event', 'added', 'job', job)
if redis.call('EXISTS', KEYS[1] .. ':paused') == 1 then return false end
redis.call('ZRANGEBYSCORE', KEYS[1] .. ':delayed', 0, 1000, 'LIMIT', 0, 10)
job = redis.call('RPOPLPUSH', KEYS[1] .. ':wait', KEYS[1] .. ':active')
redis.call('SET', job .. ':lock', 'token', 'PX', 30000)
redis.call('HINCRBY', job, 'attempts', 1)
redis.call('HMGET', job, 'name', 'delay')
redis.call('LREM', KEYS[1] .. ':active', -1, job)
redis.call('SREM', KEYS[1] .. ':stalled', job)
redis.call('ZADD', KEYS[1] .. ':done', redis.call('LLEN', KEYS[1] .. ':wait'), job)
if redis.call('GET', job .. ':lock') == options.token then redis.call('DEL', job .. ':lock') end
return {redis.call('HGETALL', job), tostring(job), redis.call('SCARD', job .. ':children')}
"""
LIMITER = """
redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, ARGV[1] - 1000)
if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[2]) then return 0 end
redis.call('ZADD', KEYS[1], ARGV[1], ARGV[1])
redis.call('PEXPIRE', KEYS[1], 60000)
return redis.call('INCR', KEYS[2])
"""
VIEW = """
local view = cjson.decode('{"id":7,"name":"a name","tags":["new","paid"],"owner":{"score":1.5}}')
view.text, view.fields = redis.call('GET', KEYS[1]), redis.call('HGETALL', KEYS[2])
return {cjson.encode(view), view.fields, redis.call('XRANGE', KEYS[3], '-', '+', 'COUNT', 9)}
"""
SCRIPTS = {"JOB": JOB, "LIMITER": LIMITER, "VIEW": VIEW}
DIGESTS = {
    name: sha1(text.encode(), usedforsecurity=False).hexdigest() for name, text in SCRIPTS.items()
}
JOBS = ("EVALSHA JOB 1 {queue} V",)
LIMITS = ("EVALSHA LIMITER 2 {limit}:K {limit}s:K K 10",)
VIEWS = ("EVALSHA VIEW 3 string:K hash:N stream:N",)
_MANY = " ".join(f"member:{number}" for number in range(1200))
_SCORED = " ".join(f"{number * 7919 % 1200}.25 member:{number}" for number in range(1200))
_HALF = _MANY[: len(_MANY) // 2]
MEMBERS = (
    f"SADD many {_MANY}; SINTERCARD 2 many many; SREM many {_HALF}; SPOP many 300; DEL many; "
    f"HSET many {_MANY} {_MANY.upper()}; HMGET many {_MANY}; HDEL many {_HALF}; DEL many; "
    f"ZADD many {_SCORED}; ZINTER 2 many many WITHSCORES; ZPOPMIN many 300; DEL many"
)
"""Commands on a collection of more than one bucket."""
_KEYS = " ".join(f"batch:{number}" for number in range(200))
_BITS = " ".join(f"SET u1 {number * 7919} 1" for number in range(100))
_LOADED = " ".join(f"loaded:{number} 0 $value" for number in range(300))
BATCHES = (
    f"RAFTER.LOAD {_LOADED}",
    f"MSET {_KEYS} {_KEYS.upper()}; MGET {_KEYS}; DEL {_KEYS}",
    f"BITFIELD bits {_BITS}; PFADD seen {_KEYS}",
    "SADD some K N; SADD more N; SINTER some more; XREAD COUNT 2 STREAMS stream:N stream:0 0 0",
)
"""Commands on many keys, or with many arguments."""
WRITES = ("SET string:K V", "SET fixed:K F")
READS = ("GET string:K", "GET fixed:K")
MIXED = (
    *WRITES,
    *READS,
    "SET session:K V EX 60; GET session:K; EXPIRE session:K 90; TTL session:K",
    "SET lock:K token NX PX 50; EXISTS lock:K; DEL lock:K",
    "INCR count:K; PEXPIRE count:K 100; INCRBY total N",
    "MGET string:K fixed:K string:K; MSET string:K V fixed:K F",
    "HSET hash:N K V; HGET hash:N K; HINCRBY hash:N visits 1; HGETALL user:K; HSET user:K name F",
    "RPUSH list:N V; LRANGE list:N 0 9; LLEN list:N; BRPOP list:N 1",
    "SADD set:N K; SISMEMBER set:N K; SCARD set:N; SREM set:N K",
    "ZADD scores:N K K; ZSCORE scores:N K; ZRANGE scores:N 0 9 WITHSCORES; ZREM scores:N K",
    "RPUSH path:K start F K; SADD tags:K K K K K; ZADD poll:K N yes K no; DEL path:K tags:K poll:K",
    "XADD stream:N MAXLEN ~ 50 * field V; XRANGE stream:N - + COUNT 5",
    "MULTI; INCR count:K; HSET user:K seen N; EXEC",
    'JSON.SET document:N $ {"a":[1,2],"b":"text"}; JSON.GET document:N',
    "PUBLISH channel V; PING",
    *JOBS,
)
"""Commands that are sent together. K, N, V and F are a key's number, a digit, and two values."""
LISTINGS = (
    "RPUSH {r}ids K; SET {r}weight:K K; SORT {r}ids BY {r}weight:* GET {r}weight:*",
    "RPUSH {r}texts V F K; LRANGE {r}texts 0 -1",
    "XADD {r}events * kind click page K; XRANGE {r}events - +; DUMP {r}events",
    "GEOADD {r}places N N K; GEOSEARCH {r}places FROMLONLAT 5 5 BYRADIUS 900 km ASC WITHDIST",
    "SCAN 0 MATCH string:*1 COUNT 50",
    "SET {r}one F; SET {r}other V; LCS {r}one {r}other",
)
"""Commands whose time goes to each of many elements."""
PHASES = (
    # operations, clients, operations in a request, rounds
    (WRITES, 1, 1, 200),
    (READS, 1, 1, 200),
    (WRITES, 32, 1, 20),
    (READS, 32, 1, 20),
    (WRITES, 24, 24, 8),
    (READS, 24, 24, 8),
    ((MEMBERS,), 1, 1, 2),
    (BATCHES, 2, 1, 16),
    (MIXED, 1, 1, 150),
    (MIXED, 16, 2, 25),
    (VIEWS, 8, 1, 20),
    (JOBS, 8, 1, 30),
    (LIMITS, 32, 1, 15),
    (LISTINGS, 4, 1, 60),
)
CONFIG = """
[node]
id = {node}
data_dir = {data}
shards = {shards}
watchdog_seconds = {seconds}
drain_seconds = {seconds}
[client]
listen = "{host}:{port}"
request_timeout_seconds = {seconds}
script_cpu_seconds = 60
[peer]
listen = "{host}:{peer_port}"
[http]
listen = "{host}:{http_port}"
[cluster]
groups = {shards}
replication = {nodes}
initial = {initial}
[raft]
election_timeout_ticks = 60
[storage]
segment_bytes = "16MiB"
sync = "{sync}"
"""

Address = tuple[str, int]


def _request(words: Sequence[str]) -> bytes:
    return (f"*{len(words)}\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in words)).encode("ascii")


class Client:
    """A connection whose replies are read and forgotten."""

    def __init__(self, address: Address) -> None:
        self.socket = socket.create_connection(address, SECONDS_MAX)
        self._reader = hiredis.Reader()
        self._unanswered = 0

    def send(self, commands: Sequence[Sequence[str]]) -> None:
        """Send a pipeline."""
        self._unanswered += len(commands)
        self.socket.sendall(b"".join(map(_request, commands)))

    def errors(self) -> list[Exception]:
        """Wait for all replies, and return those that are errors."""
        replies: list[object] = []
        while len(replies) < self._unanswered:
            if (reply := self._reader.gets()) is not False:
                replies.append(reply)
            elif data := self.socket.recv(1 << 16):
                self._reader.feed(data)
            else:
                raise ConnectionError("a node has closed the connection")
        self._unanswered = 0
        return [reply for reply in replies if isinstance(reply, Exception)]


def _commands(operation: str, generator: random.Random) -> list[list[str]]:
    key, digit = str(generator.randrange(KEYS)), str(generator.randrange(10))
    values = {"K": key, "N": digit, "V": "v" * generator.randrange(200), "F": "f" * 64}
    values |= DIGESTS
    text = operation.replace(":K", f":{key}").replace(":N", f":{digit}")
    return [[values.get(word, word) for word in line.split()] for line in text.split(";")]


def train(addresses: Sequence[Address], share: float) -> None:
    """Run a share of each phase. Raises RuntimeError if more than a few commands fail."""
    generator = random.Random(0)
    errors: list[Exception] = []
    for operations, count, depth, rounds in PHASES:
        with ExitStack() as stack:
            clients = [Client(addresses[at % len(addresses)]) for at in range(count)]
            for client in clients:
                stack.enter_context(client.socket)
            clients[0].send([["SCRIPT", "LOAD", text] for text in SCRIPTS.values()])
            errors += clients[0].errors()
            for _ in range(int(rounds * share)):
                for client in clients:
                    chosen = generator.choices(operations, k=depth)
                    client.send([each for text in chosen for each in _commands(text, generator)])
                errors += [error for client in clients for error in client.errors()]
    if len(errors) > KEYS // 100:
        raise RuntimeError(f"{len(errors)} commands have failed, the last with: {errors[-1]}")


@contextmanager
def cluster(directory: Path, nodes: int, shards: int, sync: str) -> Iterator[list[Address]]:
    """Run nodes on addresses that nothing else is likely to use; the first leads group 1."""
    network, port = f"127.{random.randrange(1, 255)}.{random.randrange(256)}", _free_ports()
    hosts = [f"{network}.{node}" for node in range(1, nodes + 1)]
    initial = [f"{node}@{host}:{port + 10}" for node, host in enumerate(hosts, 1)]
    # The user's settings, such as a data directory, are not for these nodes.
    environment = {
        name: value
        for name, value in os.environ.items()
        if name.startswith(("PYTHON", "LD_")) or name == "PATH"
    }
    with ExitStack() as stack:
        processes = []
        for node, host in enumerate(hosts, 1):
            path = directory / f"{nodes}-{node}.toml"
            text = CONFIG.format(
                node=node, nodes=nodes, shards=shards, host=host, port=port, peer_port=port + 10,
                http_port=port + 19, data=json.dumps(str(path.with_suffix("")), ensure_ascii=False),
                initial=json.dumps(initial), seconds=SECONDS_MAX, sync=sync,
            )  # fmt: skip
            path.write_text(text, "utf-8")
            command = [sys.executable, "-m", "compiling.trainee", str(directory.parent), "rafterd"]
            command += ["--config", str(path), "--log-level", "warning"]
            processes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, env=environment))
            stack.callback(_stop, processes[-1])
        for host in hosts:
            _wait_until_serving((host, port), processes)
        yield [(host, port) for host in hosts]
        for process in processes:
            process.terminate()


def _free_ports() -> int:
    """Return the first of twenty ports on which nothing listens for all addresses."""
    for first in random.sample(range(4000, 6000, 20), 100):
        with suppress(OSError):
            for port in range(first, first + 20):
                socket.create_server(("127.255.255.254", port)).close()
            return first
    raise RuntimeError("there are no free ports between 4000 and 6000")


def _wait_until_serving(address: Address, processes: Sequence[subprocess.Popen[bytes]]) -> None:
    deadline = time.monotonic() + SECONDS_MAX
    while time.monotonic() < deadline and all(each.poll() is None for each in processes):
        with suppress(OSError):
            client = Client(address)
            with client.socket:
                client.send([["JSON.SET", "ready", "$", "1"]])  # needs the newest feature level
                if not client.errors():
                    return
        time.sleep(0.2)
    raise RuntimeError(f"the node at {address[0]}:{address[1]} does not serve")


def _stop(process: subprocess.Popen[bytes]) -> None:
    try:
        with suppress(subprocess.TimeoutExpired):
            process.wait(1)
        process.terminate()
        process.wait(SECONDS_MAX)
    finally:
        process.kill()


def main() -> None:
    """Train three nodes with one group, and one node with two shards and groups."""
    with tempfile.TemporaryDirectory(dir=sys.argv[1]) as directory:
        with cluster(Path(directory), 3, 1, "inline") as addresses:
            train(addresses[:1], 1)
            train(addresses[1:], 0.25)
        with cluster(Path(directory), 1, 2, "auto") as addresses:
            train(addresses, 0.25)


if __name__ == "__main__":
    main()
