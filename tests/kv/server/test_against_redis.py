"""Replies compared byte for byte with a real redis-server, in both protocol versions.

One group, so that commands of several keys need no hash tags; Redis has cluster mode on and owns
all slots, so several keys must share a tag there.
"""

from collections.abc import Iterator
from typing import Any

import pytest
import redis

from rafter_kv.server.commands.table import COMMANDS
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient, request
from tests.support.redis_server import running_redis_cluster

Clients = tuple[RawClient, RawClient]


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, int]]:
    with (
        running_redis_cluster(tmp_path_factory.mktemp("redis")) as redis_port,
        serving(FakeFrontEnd(1)) as server,
    ):
        yield server.port, redis_port


@pytest.fixture(params=[2, 3])
def clients(ports: tuple[int, int], request: pytest.FixtureRequest) -> Iterator[Clients]:
    with RawClient(ports[0]) as ours, RawClient(ports[1]) as theirs:
        for client in (ours, theirs):
            client.command(b"FLUSHALL")
            client.command(b"HELLO", b"%d" % request.param)
        yield ours, theirs


DATA = """
SET a 1
GET a
GET absent
SET a 2 NX
SET a 3 XX GET
SET a 3 XX NX
SET a 3 EX
SET a 3 EX 0
SET a 3 EX x
SET a 3 EX 10 PX 10
SET a 3 EX 100 KEEPTTL
SET a 3 FOO
INCR a
INCRBY a 10
INCRBY a x
DECR a
DECRBY a 3
INCR {a}b
INCRBYFLOAT {a}f 1.5
INCRBYFLOAT {a}f x
APPEND a xyz
STRLEN a
STRLEN absent
INCR a
MSET {m}1 a {m}2 b
MSET {m}1 a {m}2
MSET
MSETNX {m}2 a {m}3 b
MGET {m}1 {m}2 {m}3
MGET
EXISTS {m}1 {m}2 {m}9 {m}1
TOUCH {m}1 {m}9
DEL {m}1 {m}9
UNLINK {m}2
EXPIRE a 100
EXPIRE a 100 NX
EXPIRE a 100 GT LT
EXPIRE a x
EXPIRE absent 10
TTL a
TTL {m}9
PTTL absent
PERSIST a
PERSIST a
TTL a
TYPE a
TYPE absent
DBSIZE
SCAN x
SCAN 0 COUNT 0
SCAN 0 FOO
FLUSHALL FOO
FLUSHALL
KEYS *
DBSIZE
SCAN 0
"""

STREAMS = """
XGROUP
XGROUP CREATE s g 0
XGROUP create s g $ MKSTREAM
XGROUP CREATE s g 0
XGROUP CREATE s g
XGROUP CREATE s h 0 FOO
XGROUP SETID s g 0 MKSTREAM
XGROUP FOO s g
XGROUP HELP
XGROUP HELP x
XGROUP CREATECONSUMER s g c
XGROUP CREATECONSUMER s nope c
XADD s 1-1 a 1 b 2
XADD s 2-1 a 1 b 2
XINFO
XINFO FOO
XINFO help
XINFO GROUPS s
XINFO GROUPS nope
XINFO STREAM s
XINFO STREAM s FULL COUNT
XINFO STREAM s FOO
XINFO CONSUMERS s nope
XREAD STREAMS s 0
XREAD COUNT 1 STREAMS s {s}2 0 0
XREAD STREAMS s {s}2 0
XREAD STREAMS
XREAD STREAMS s $
XREAD COUNT STREAMS s 0
XREAD BLOCK x STREAMS s 0
XREAD BLOCK -1 STREAMS s 0
XREAD BLOCK 1 STREAMS s $
XREAD COUNT 1 FOO STREAMS s 0
XREAD GROUP g c STREAMS s 0
XREAD NOACK STREAMS s 0
XREAD STREAMS s >
XREADGROUP GROUP g c STREAMS s >
XREADGROUP GROUP g c STREAMS s >
XREADGROUP GROUP g c BLOCK 1 STREAMS s >
XREADGROUP GROUP g c STREAMS s 0
XREADGROUP GROUP g c STREAMS s {s}2 >
XREADGROUP GROUP g c COUNT 1 NOACK STREAMS {s}2 >
XREADGROUP COUNT 1 NOACK STREAMS s {s}2 > >
XDEL s 1-1
XREADGROUP GROUP g c STREAMS s 0
XPENDING s g
XAUTOCLAIM s g c 0 0
COMMAND GETKEYS XREAD COUNT 1 STREAMS s {s}2 0 0
COMMAND GETKEYS XREAD COUNT 1 2 3
COMMAND GETKEYS XREADGROUP GROUP g c NOACK STREAMS s >
COMMAND GETKEYS XGROUP CREATE s g 0
COMMAND GETKEYS XGROUP CREATE s
COMMAND GETKEYS XGROUP HELP
COMMAND GETKEYS XGROUP FOO s
"""

LOCAL = """
PING
PING hello
PING a b
ECHO hello
ECHO
QUITE now
FOO
FOO a b
FOO 'a b' "c\\r\\nd" ""
"x\\r\\ny" 1
GET
get a b
SET a
SELECT 0
SELECT x
SELECT 99999999999
AUTH x
AUTH default x
AUTH nobody x
AUTH a b c
AUTH
HELLO 1
HELLO 4
HELLO x
HELLO 3 FOO
HELLO 3 AUTH
HELLO 3 AUTH nobody x
HELLO 3 SETNAME
HELLO 3 SETNAME "a b"
HELLO 3 AUTH default x SETNAME "a b"
CLIENT
CLIENT FOO
CLIENT FOO bar
CLIENT ID x
CLIENT GETNAME
CLIENT SETNAME name
CLIENT GETNAME
CLIENT SETNAME "a b"
CLIENT SETNAME ""
CLIENT GETNAME
CLIENT NO-EVICT on
CLIENT NO-EVICT maybe
CLIENT LIST FOO
CLIENT LIST TYPE foo
CLIENT LIST TYPE master
CLIENT LIST ID
CLIENT LIST ID x
CLIENT MAINT_NOTIFICATIONS ON
CONFIG
CONFIG FOO
CONFIG GET
CONFIG GET save
CONFIG GET maxmemory
CONFIG GET no-such-thing
CONFIG SET
CONFIG SET a
CONFIG RESETSTAT
CONFIG RESETSTAT x
CLUSTER
CLUSTER FOO
CLUSTER KEYSLOT
CLUSTER KEYSLOT foo
CLUSTER KEYSLOT {user1000}.following
CLUSTER KEYSLOT foo{}{bar}
COMMAND FOO
COMMAND COUNT x
COMMAND GETKEYS
COMMAND GETKEYS GET a
COMMAND GETKEYS MSET a 1 b 2
COMMAND GETKEYS MGET a b c
COMMAND GETKEYS PING x
COMMAND GETKEYS NOSUCH x
COMMAND GETKEYS GET a b
COMMAND INFO nosuch
COMMAND DOCS nosuch
COMMAND LIST FILTERBY
COMMAND LIST FILTERBY FOO x
COMMAND LIST FILTERBY MODULE none
READONLY
READWRITE
ASKING
READONLY x
TIME x
DEBUG
FUNCTION FLUSH
FUNCTION FLUSH SYNC
FUNCTION FLUSH FOO
FUNCTION FOO
FUNCTION
INFO nosuch
INFO cluster
RESET x
EXEC
DISCARD
MULTI x
MULTI
EXEC
MULTI
MULTI
EXEC
MULTI
FOO
SET a
EXEC
EXEC
MULTI
DISCARD x
EXEC
MULTI
FOO
DISCARD
DISCARD
MULTI
RESET
EXEC
"""

TRANSACTIONS = """
MULTI
WATCH a
SET a 1
INCR a
LPUSH a 1
GET a
HSET {a}h f 1
HGETALL {a}h
SMEMBERS {a}none
EXEC
MULTI
WATCH
EXEC
MULTI
MULTI
PING
EXEC
MULTI
SAVE
SAVE x
EXEC
MULTI
EXEC x
GET a
EXEC
MULTI
CLIENT FOO
CLIENT ID x
XGROUP FOO a
GET a
EXEC
GET a
MULTI
XGROUP CREATE {a}s g $ MKSTREAM
XGROUP CREATE {a}s g $
OBJECT ENCODING a
PING
PING a b
ECHO x
UNWATCH
CLIENT SETNAME c
CLIENT GETNAME
MONITOR
EXEC
MULTI
BLPOP {a}none 0
BLPOP {a}none x
BLPOP a 0
XREAD BLOCK 0 STREAMS {a}s $
RPUSH {a}l 1 2 3
BLPOP {a}l 0
BLMOVE {a}l {a}m LEFT RIGHT 0
BLMOVE {a}none {a}m LEFT RIGHT 0
BRPOPLPUSH {a}none {a}m 0
LRANGE {a}l 0 -1
EXEC
MULTI
SUBSCRIBE a
EXEC
UNSUBSCRIBE a
MULTI
EXPIRE a 100
TTL a
PERSIST a
DEL a {a}h {a}none
EXISTS a
MGET a {a}h
EXEC
WATCH a {a}b
MULTI
GET a
EXEC
WATCH a
SET a 1
MULTI
GET a
EXEC
WATCH a
SET a 1
UNWATCH
MULTI
GET a
EXEC
WATCH a
GET a
MULTI
DISCARD
MULTI
KEYS nothing*
DBSIZE
FLUSHALL
DBSIZE
RANDOMKEY
KEYS *
SCAN 0
EXEC
WATCH a
MULTI
EVAL "return redis.call('set', KEYS[1], ARGV[1])" 1 a 5
EVAL "return redis.call('nosuch')" 0
EVAL_RO "return redis.call('get', KEYS[1])" 1 a
GET a
EXEC
UNWATCH x
DISCARD x
"""


def commands(text: str) -> list[str]:
    return [line for line in text.splitlines() if line]


@pytest.mark.slow
@pytest.mark.parametrize(
    "text", [DATA, STREAMS, LOCAL, TRANSACTIONS], ids=["data", "streams", "local", "transactions"]
)
def test_replies_are_those_of_redis(clients: Clients, text: str) -> None:
    ours, theirs = clients
    differences = []
    for line in commands(text):
        for client in clients:
            client.send(line.encode() + b"\r\n")
        replies = ours.reply(), theirs.reply()
        if replies[0] != replies[1]:
            differences.append((line, *replies))
    assert differences == []


@pytest.mark.parametrize(
    "data",
    [
        b"POST / HTTP/1.1\r\n",
        b"post\r\n",
        request(b"POST", b"/"),
        b"Host: localhost\r\n",
        request(b"host:"),
    ],
)
def test_a_line_of_http_ends_the_connection_without_an_answer_as_in_redis(
    ports: tuple[int, int], data: bytes
) -> None:
    for port in ports:
        with RawClient(port) as client:
            client.send(data + b"SET from-a-page 1\r\n")
            assert client.rest() == b""
        with RawClient(port) as client:
            assert client.command(b"EXISTS", b"from-a-page") == b":0\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "data",
    [
        b"*x\r\n",
        b"*3000000000\r\n",
        b"*1\r\n$9999999999\r\n",
        b"*1\r\n$-1\r\n",
        b"*1\r\n:5\r\n",
        b"*1\r\n*1\r\n$4\r\nPING\r\n",
        b"*1\r\n+PING\r\n",
        b"*1\r\n\r\n$4\r\nPING\r\n",
        b"*2\r\n$4\r\nECHO\r\n$x\r\n",
        b"get 'abc\r\n",
        b'get "abc"def\r\n',
        b"*01\r\n$4\r\nPING\r\n",
        b"*1\r\n$4\r\nPINGXX*x\r\n",
        b"\r\n\n*0\r\n*-1\r\n*-7\r\nPING\r\n*x\r\n",
    ],
)
@pytest.mark.parametrize("lead", [b"", request(b"PING")])
def test_malformed_requests_get_the_replies_of_redis_and_the_end(
    ports: tuple[int, int], lead: bytes, data: bytes
) -> None:
    replies = []
    for port in ports:
        with RawClient(port) as client:
            client.send(lead + data)
            replies.append(client.rest())
    assert replies[0] == replies[1]
    assert b"-ERR Protocol error: " in replies[0]


def test_command_info_has_the_form_and_positions_of_redis(clients: Clients) -> None:
    for name in (
        b"get",
        b"del",
        b"mget",
        b"mset",
        b"set",
        b"incr",
        b"exists",
        b"append",
        b"expire",
    ):
        ours, theirs = (client.command(b"COMMAND", b"INFO", name) for client in clients)
        # Name, arity, and the numbers of the keys; flags come in no fixed order.
        head = b"\r\n".join(ours.split(b"\r\n")[:5])
        assert theirs.startswith(head)
        numbers = [
            [line for line in reply.split(b"\r\n") if line.startswith(b":")][:4]
            for reply in (ours, theirs)
        ]
        assert numbers[0] == numbers[1], name


def test_every_command_has_the_tips_of_redis(ports: tuple[int, int]) -> None:
    """Cluster clients split commands and join replies by them: the wrong one is a wrong result."""
    tips = []
    for port in ports:
        with redis.Redis(port=port, protocol=2) as client:
            client.set_response_callback("COMMAND INFO", lambda reply, **_: reply)
            names = [name for name in COMMANDS if not name.startswith(b"RAFTER.")]
            found: dict[bytes, set[bytes]] = {}
            for entry in client.execute_command("COMMAND INFO", *names):
                if entry is None:  # the server is older than the command
                    continue
                for part in (entry, *entry[9]):
                    found[part[0].lower()] = set(part[7])
            tips.append(found)
    ours, theirs = tips
    common = ours.keys() & theirs.keys()
    assert {name: ours[name] for name in common if ours[name] != theirs[name]} == {}


def test_commands_of_streams_are_declared_as_in_redis(ports: tuple[int, int]) -> None:
    """With their subcommands. What keys are for (`insert`, `delete`) is not told."""

    def declared(entry: list[Any]) -> dict[bytes, object]:
        name, arity, flags, *positions = entry[:6]
        words = sorted(flags), sorted(entry[6]), sorted(entry[7])
        parts = {key: value for part in entry[9] for key, value in declared(part).items()}
        return {name: (arity, positions, words), **parts}

    names = [name for name, spec in COMMANDS.items() if spec.group == "stream" and spec.since < "8"]
    assert len(names) == 15
    found = []
    for port in ports:
        with redis.Redis(port=port, protocol=2) as client:
            client.set_response_callback("COMMAND INFO", lambda reply, **_: reply)
            found.append(
                [declared(entry) for entry in client.execute_command("COMMAND INFO", *names)]
            )
    assert found[0] == found[1]


def test_hello_has_the_fields_of_redis(clients: Clients) -> None:
    replies = [client.command(b"HELLO").partition(b"modules") for client in clients]
    assert b"ReJSON" in replies[0][2], "this Redis has no modules, so their list differs"
    ours, theirs = (fields.split(b"\r\n") for fields, _, _ in replies)
    different = [a for a, b in zip(ours, theirs, strict=True) if a != b]
    assert len(different) <= 3, "only the version with its length and the client id may differ"
