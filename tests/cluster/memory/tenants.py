"""Clients that share a full node: applications that check every reply, and careless ones."""

import contextlib
import itertools
import json
import random
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.cluster.resident import MIB
from tests.cluster.searching import ask, create
from tests.support.raw_client import RawClient, request

SECONDS = 120
DATA = random.Random(1).randbytes(2 * MIB)
CATALOG = {b"%d" % at: DATA[at : at + 3000] for at in range(1000)}
ORDERS = 1000
ITEMS = 20


class Site(NamedTuple):
    """Where clients connect. With `evicts_all`, any key may be missing."""

    port: int
    ca: str | None = None
    evicts_all: bool = False

    def client(self) -> Any:
        tls = {"ssl": True, "ssl_ca_certs": self.ca, "ssl_check_hostname": False} if self.ca else {}
        options: Any = {"socket_timeout": SECONDS, "retry": Retry(NoBackoff(), 0), **tls}
        return redis.Redis("127.0.0.1", self.port, protocol=2, **options)

    def careless_client(self, stack: contextlib.ExitStack) -> RawClient:
        """Return a client whose kernel takes little of what it does not read."""
        tls = ssl.create_default_context(cafile=self.ca) if self.ca else None
        client = stack.enter_context(RawClient(self.port, SECONDS, tls))
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        return client

    def check(self, found: Any, expected: Any) -> None:
        assert found == expected or (self.evicts_all and not found), f"{found!r:.200}"


def value(number: int, size_bytes: int) -> bytes:
    return b"%d" % number + DATA[number % 1000 :][:size_bytes]


def store_orders(client: Any) -> None:
    create(client, "order", "$.label AS label TAG", "ON JSON")
    pipeline, items = client.pipeline(transaction=False), [{"n": n} for n in range(ITEMS)]
    for at in range(ORDERS):
        ask(pipeline, "JSON.SET", f"order:{at}", "$", json.dumps({"label": "old", "items": items}))
    pipeline.execute()


# Applications. Each yields after a round.


def takes_results(site: Site, client: Any, name: str) -> Iterator[None]:
    for number in itertools.count():
        results = {f"{name}:{at}": value(number + at, 150_000) for at in range(12)}
        assert client.mset(results)
        pipeline = client.pipeline(transaction=False)
        for key in results:
            pipeline.get(key).delete(key)
        replies = pipeline.execute()
        for at, expected in enumerate(results.values()):
            site.check(replies[2 * at], expected)
            assert replies[2 * at] or not replies[2 * at + 1], "it was deleted, but not returned"
        yield


def drains_a_list(site: Site, client: Any, name: str) -> Iterator[None]:
    for number in itertools.count():
        jobs = [value(number + at, 200) for at in range(200)]
        assert client.rpush(name, *jobs) == len(jobs)
        pipeline = client.pipeline(transaction=bool(number % 2))
        site.check(pipeline.lrange(name, 0, -1).ltrim(name, len(jobs), -1).execute()[0], jobs)
        yield


def sends_before_it_reads(site: Site, client: Any, name: str) -> Iterator[None]:
    for number in itertools.count():
        pipeline = client.pipeline(transaction=bool(number % 2))
        values = [value(number + at, 20_000) for at in range(150)]
        for each in values:
            pipeline.set(name, each).get(name)
        for found, expected in zip(pipeline.execute()[1::2], values, strict=True):
            site.check(found, expected)
        yield


def reads_the_catalog(site: Site, client: Any, _name: str) -> Iterator[None]:
    for number in itertools.count():
        pipeline = client.pipeline(transaction=bool(number % 2))
        catalog, file = pipeline.hgetall("{c}catalog").get("{c}file").execute()
        site.check(catalog, CATALOG)
        site.check(file, DATA)
        yield


def listens(_site: Site, client: Any, name: str) -> Iterator[None]:
    channels = [f"{name}:{at}" for at in range(500)]
    with client.pubsub() as listener:
        listener.subscribe(*channels)
        for _ in channels:
            assert listener.get_message(timeout=SECONDS)["type"] == "subscribe"
        for number in itertools.count():
            client.publish(channels[number % len(channels)], value(number, 1000))
            assert listener.get_message(timeout=SECONDS)["data"] == value(number, 1000)
            yield


def searches(site: Site, client: Any, name: str) -> Iterator[None]:
    key = f"order:{name}".encode()
    for number in itertools.count():
        label = f"{name}x{number}".replace(":", "x")
        assert ask(client, "JSON.SET", key, "$", json.dumps({"label": label}))
        site.check(ask(client, "FT.SEARCH", "order", f"@label:{{{label}}}", "NOCONTENT")[1:], [key])
        yield


APPLICATIONS = (
    takes_results, drains_a_list, sends_before_it_reads, reads_the_catalog, listens, searches,
)  # fmt: skip


class Application(threading.Thread):
    """Runs one of `APPLICATIONS`. It starts over after an error that `is_excused`."""

    def __init__(self, site: Site, rounds: Callable[[Site, Any, str], Iterator[None]]) -> None:
        super().__init__(name=rounds.__name__, daemon=True)
        self.rounds_done = 0
        self.faults: list[str] = []
        self.is_excused: Callable[[Exception], bool] = lambda _error: False
        self.stop_asked = threading.Event()
        self._site, self._rounds = site, rounds

    def run(self) -> None:
        for attempt in itertools.count():
            try:
                with self._site.client() as client:
                    for _ in self._rounds(self._site, client, f"{self.name}:{attempt}"):
                        self.rounds_done += 1
                        if self.stop_asked.wait(0.05):
                            return
            except Exception as error:  # noqa: BLE001 - the test reports it
                if not self.is_excused(error):
                    self.faults.append(f"{self.name}: {error!r:.300}")
                    return


# Careless clients. They stay until the stack is closed, and the server may disconnect them.


def never_read(site: Site, stack: contextlib.ExitStack) -> None:
    for read in [request(b"GET", b"{c}file"), request(b"HGETALL", b"{c}catalog")] * 4:
        site.careless_client(stack).send(read * 100)


def stop_listening(site: Site, stack: contextlib.ExitStack) -> None:
    for _ in range(20):
        site.careless_client(stack).command(b"SUBSCRIBE", b"news")
    with site.client() as publisher:
        for number in range(120):
            publisher.publish("news", value(number, 100_000))


def stop_within_a_request(site: Site, stack: contextlib.ExitStack) -> None:
    for _ in range(3):
        with contextlib.suppress(OSError):
            site.careless_client(stack).send(request(b"SET", b"never", DATA * 6)[:-MIB])


def subscribe_and_idle(site: Site, stack: contextlib.ExitStack) -> None:
    for number in range(100):
        channels = [b"idle:%d:%d" % (number, at) for at in range(450)]
        site.careless_client(stack).command(b"SUBSCRIBE", *channels)


def aggregate_everything(site: Site, _stack: contextlib.ExitStack) -> None:
    """Evaluate a filter in each order. Writes of other orders must not wait for that."""
    steps = [
        "LOAD",
        "3",
        "$..[?(@.n==1)].n",
        "AS",
        "n",
        "GROUPBY",
        "0",
        "REDUCE",
        "SUM",
        "1",
        "@n",
        "AS",
        "sum",
    ]
    with site.client() as client:
        reply = ask(client, "FT.AGGREGATE", "order", "*", *steps)
    assert site.evicts_all or reply == [1, [b"sum", b"%d" % ORDERS]]


CARELESS = (
    aggregate_everything, never_read, stop_listening, stop_within_a_request, subscribe_and_idle,
)  # fmt: skip
