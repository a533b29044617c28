"""The Python clients of the soak test. They run at fixed rates, in a process of their own."""

import asyncio
import itertools
import random
import time
from collections import Counter
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait

import redis

from tests.cluster.kit import HOST
from tests.nemesis.feed_mirror import FeedMirror

LIMIT = 5
LIMITER = """local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('EXPIRE', KEYS[1], 60) end
return count <= tonumber(ARGV[1])"""
ACCOUNTS = 8
TRANSFER = """redis.call('DECR', 'account:' .. ARGV[1])
redis.call('INCR', 'account:' .. ARGV[2])"""
"""Its keys are undeclared, and in several groups."""
DOCUMENTS = 2000
PAGES = 64
PAGE_BYTES = 160 * 1024
"""Large enough that every group compacts its log several times in a quarter of the test. Disk use
is a sawtooth, so the peaks of two quarters are comparable only if each contains whole cycles."""


def preparing(client, sessions):
    """Write the data. Yields the number of sessions so far, now and then."""
    client.execute_command("RAFTER.FEED CREATE session-changes MATCH session:*")
    client.execute_command("FT.CREATE documents PREFIX 1 document: SCHEMA body TEXT")
    for first in range(0, sessions, 1000):
        if first % 50_000 == 0:
            yield first
        write_sessions(client, range(first, min(first + 1000, sessions)))


def transfer(client):
    client.eval(TRANSFER, 0, *random.sample(range(ACCOUNTS), 2))


def search(client):
    key, word = f"document:{random.randrange(DOCUMENTS)}", f"w{random.getrandbits(64)}"
    client.hset(key, "body", f"common {word}")
    assert client.execute_command("FT.SEARCH", "documents", word, "NOCONTENT") == [1, key.encode()]


def audit(client):
    """Check the accounts in a transaction with a keyless command, and disconnect."""
    accounts = [f"account:{number}" for number in range(ACCOUNTS)]
    balances, _ = client.pipeline().mget(accounts).dbsize().execute()
    client.connection_pool.disconnect()
    assert sum(int(each or 0) for each in balances) == 0


def visit(client):
    client.get("session:0")
    client.connection_pool.disconnect()


def cache_page(client):
    client.set(f"page:{random.randrange(PAGES)}", random.randbytes(PAGE_BYTES))


def write_sessions(client, numbers):
    pipeline = client.pipeline(transaction=False)
    for number in numbers:
        value = b"%d:" % number + random.randbytes(random.randrange(20, 200))
        pipeline.set(f"session:{number}", value, ex=86_400)
    pipeline.execute()


def run(ports, sessions, end_seconds):
    """Return the time and latency of each request, the errors, and the changes that were copied."""
    latencies, errors, allowed = [], Counter(), Counter()

    def read(client):
        number = random.randrange(sessions)
        assert client.get(f"session:{number}").startswith(b"%d:" % number)

    def write(client):
        write_sessions(client, random.sample(range(sessions), 100))

    def limit(client):
        key = f"limit:{random.randrange(20)}:{int(time.monotonic() / 10)}"
        allowed[key] += bool(client.eval(LIMITER, 1, key, LIMIT))
        assert allowed[key] <= LIMIT

    def repeat(request, per_second, first):
        clients = [
            redis.Redis(HOST, port, socket_timeout=10, retry=None, protocol=2) for port in ports
        ]
        first %= len(clients)
        clients = itertools.cycle(clients[first:] + clients[:first])
        client, has_succeeded = next(clients), False
        while (began := time.monotonic()) < end_seconds and not mirror.is_over:
            try:
                request(client)
                has_succeeded = True
            except redis.RedisError as error:
                is_generic = type(error) is redis.ResponseError
                errors[str(error).split(": ")[-1][:40] if is_generic else type(error).__name__] += 1
                client = next(clients)
            latencies.append((began, time.monotonic() - began))
            time.sleep(max(0, began + 1 / per_second - time.monotonic()))
        assert has_succeeded, f"{request.__name__} always fails"

    mirror = FeedMirror([(HOST, port) for port in ports], 1, think_seconds=0.5)
    requests = read, write, limit, transfer, transfer, search, audit, visit, cache_page
    rates = 50, 25, 20, 5, 5, 5, 1, 20, 4
    with ThreadPoolExecutor(len(requests) + 1) as pool:
        clients = [pool.submit(repeat, *each) for each in zip(requests, rates, itertools.count())]
        clients.append(pool.submit(asyncio.run, mirror.run()))
        ended = wait(clients, return_when=FIRST_COMPLETED).done
        mirror.is_over = True
        for client in (*ended, *clients):
            client.result()
    return latencies, dict(errors), mirror.sequence
