"""A session of subscribers and publishers, answered byte for byte as by a real redis-server."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient, request
from tests.support.redis_server import running_redis_port

SESSION = """
UNSUBSCRIBE
PUNSUBSCRIBE
SUNSUBSCRIBE
UNSUBSCRIBE x y
SUBSCRIBE
PUBLISH a
SUBSCRIBE a b a
PSUBSCRIBE a*
SSUBSCRIBE s t
> PUBLISH a hello
> PUBLISH ab hello
> PUBLISH nobody hello
> SPUBLISH s hello
> SPUBLISH a hello
PING
PING x
PING x y
GET x
get
CLIENT GETNAME
CLIENT FOO
CLIENT
FOO
config get x
PUBLISH a self
PUBSUB NUMSUB a
> PUBSUB CHANNELS a*
> PUBSUB CHANNELS zz
> PUBSUB CHANNELS x y
> PUBSUB NUMSUB
> PUBSUB NUMSUB a a zz
> PUBSUB NUMPAT
> PUBSUB NUMPAT x
> PUBSUB SHARDCHANNELS s
> PUBSUB SHARDCHANNELS x y
> PUBSUB SHARDNUMSUB s a
> PUBSUB HELP
> PUBSUB FOO
> PUBSUB
> COMMAND INFO SUBSCRIBE UNSUBSCRIBE PSUBSCRIBE PUNSUBSCRIBE SSUBSCRIBE SUNSUBSCRIBE
> COMMAND INFO PUBLISH SPUBLISH
> COMMAND GETKEYS SPUBLISH a b
> COMMAND GETKEYS PUBLISH a b
UNSUBSCRIBE a
UNSUBSCRIBE a
UNSUBSCRIBE
> PUBLISH a hello
PUNSUBSCRIBE
PING
GET x
SUNSUBSCRIBE s
SUNSUBSCRIBE
GET x
> PUBLISH a hello
SUBSCRIBE a
RESET
> PUBLISH a hello
PING
HELLO 3
SUBSCRIBE a
PUBLISH a self
GET x
HELLO 2
PING
GET x
RESET
SUBSCRIBE a
QUIT
"""
"""Commands of one client, or after `>` of another. All output is read after each."""

TRACKING = """
CLIENT TRACKINGINFO
CLIENT GETREDIR
CLIENT CACHING YES
CLIENT TRACKING
CLIENT TRACKING FOO
CLIENT TRACKING ON FOO
CLIENT TRACKING ON PREFIX a
CLIENT TRACKING ON OPTIN OPTOUT
CLIENT TRACKING ON BCAST OPTIN
CLIENT TRACKING ON
CLIENT TRACKINGINFO
CLIENT GETREDIR
GET a
> SET a 1
> SET a 1
GET a
SET a 2
SET a 3
MGET a b c
> DEL a b
GET c
> MSET a 1 b 2 c 3
MGET a b c
> FLUSHALL
> FLUSHALL
TTL a
> SET a 1 EX 100
CLIENT TRACKING ON BCAST
CLIENT TRACKING ON OPTIN
CLIENT TRACKING OFF
GET a
> SET a 1
CLIENT TRACKING OFF
CLIENT TRACKING ON NOLOOP
CLIENT TRACKINGINFO
GET a
SET a 5
GET a
> SET a 7
CLIENT TRACKING OFF
CLIENT TRACKING ON BCAST PREFIX a PREFIX ab
CLIENT TRACKING ON BCAST PREFIX a PREFIX b
CLIENT TRACKING ON BCAST PREFIX a
CLIENT TRACKING ON BCAST PREFIX c
CLIENT TRACKINGINFO
> SET a 1
> SET x 1
> MSET a1 1 a2 1 b1 1 x 1
> FLUSHALL
CLIENT TRACKING OFF
CLIENT TRACKING ON OPTIN
CLIENT TRACKING ON OPTOUT
CLIENT TRACKINGINFO
GET a
> SET a 1
CLIENT CACHING NO
CLIENT CACHING FOO
CLIENT TRACKING OFF
CLIENT TRACKING ON OPTOUT
CLIENT CACHING YES
GET a
> SET a 3
RESET
CLIENT TRACKINGINFO
GET a
> SET a 4
"""


@pytest.fixture
def redis_port(tmp_path: Path) -> Iterator[int]:
    """Run a redis-server that is no cluster: it takes shard channels of several slots at once."""
    with running_redis_port(tmp_path) as port:
        yield port


def _replay(port: int, protocol: bytes, session: str) -> list[tuple[str, bytes]]:
    """Return what two clients were answered: to each command, with the pushes before it."""
    answers = []
    with RawClient(port) as client, RawClient(port) as other:
        if protocol == b"3":
            client.command(b"HELLO", b"3")
        for line in session.strip().splitlines():
            if line.startswith(">"):
                answers.append((line, other.command(*line[2:].encode().split())))
                continue
            client.send(request(*line.encode().split()))
            # The echo comes behind everything else, in whichever form this state allows.
            client.send(request(b"PING", b"end of " + line.encode()))
            answers.append((line, _read_until(client, b"end of " + line.encode())))
    return answers


def _read_until(client: RawClient, mark: bytes) -> bytes:
    received = b""
    while not received.endswith(mark + b"\r\n"):
        try:
            received += client.reply()
        except (EOFError, ConnectionResetError):
            return received + b"(closed)"
    return received


@pytest.mark.parametrize("protocol", [b"2", b"3"])
@pytest.mark.parametrize("session", [SESSION, TRACKING], ids=["subscribers", "tracking"])
def test_clients_are_answered_as_by_redis(redis_port: int, session: str, protocol: bytes) -> None:
    expected = _replay(redis_port, protocol, session)
    with serving(FakeFrontEnd(1)) as server:
        found = _replay(server.port, protocol, session)
    for ours, theirs in zip(found, expected, strict=True):
        if not ours[0].startswith("HELLO"):  # it names the server
            assert ours == theirs
