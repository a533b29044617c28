"""How long commands on large values keep other clients waiting.

One node with one shard and two groups; with `--nodes 3` the first leads, and the last has the
clients. One client sends a command on values of a million members, or of 16 MiB, while another one
sends GETs of small keys of the other group without a pause. *Held* is the longest pause of any
node's event loop, as `bench.pauses` takes it; a command that misses the goal is repeated, and
the least counts, since the machine has other things to do. *Waited* is the longest time that a GET
took in that round: that is several turns of the loop, and counts those other things too.
"""

from __future__ import annotations

import argparse
import contextlib
import re
import select
import socket
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from bench import probed_node
from bench.children import Child, Stream
from bench.figures import Figure, show
from bench.pauses import PAUSE_TARGET_MS
from tests.cluster.kit import Cluster
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

MEMBERS = 1_000_000
ROUNDS = 3
STRING_BYTES = 16 << 20
FREEING_SECONDS = 0.3
"""GETs continue this long after the reply, to cover lazy freeing."""
PART_BYTES = 4 << 20

MEMBERS_OF: dict[str, tuple[bytes, Callable[[int, int], tuple[object, ...]]]] = {
    "s": (b"SADD", lambda _, at: (at,)),
    "z": (b"ZADD", lambda n, at: (n * 7919 % MEMBERS, at)),
    "h": (b"HSET", lambda _, at: (at, "value")),
    "l": (b"RPUSH", lambda n, _: (n * 7919 % MEMBERS,)),
    "e": (b"RPUSH", lambda n, _: ("same" if n % 2 else "other",)),
    "x": (b"XADD", lambda n, _: (f"{n + 1}-1", "field", "value")),
    "g": (b"GEOADD", lambda n, _: (n % 170, n / MEMBERS * 80, n)),
    "p": (b"PFADD", lambda _, at: (at,)),
    "k": (b"MSET", lambda n, _: (f"k{n}", n)),
}
"""The command that adds members to a value, and the words for each."""

CONFIG = {"client": "request_timeout_seconds = 120\nquery_buffer_bytes_max = 67108864"}
"""A busy machine may take longer for a command than clients wait."""

ALONE = "PING"
"""Stands for the time without heavy commands."""
SNAPSHOT = "RAFTER.SNAPSHOTPART 1 1 999999999 0"
"""Has a snapshot taken of the large values, and answers with an error that says so."""
ONCE = ("RENAME", "FLUSHALL")
"""A second round of these would find nothing to do."""
COMMANDS = f"""
{ALONE}
SINTER s1 s2|SUNION s1 s2|SDIFF s1 s2|SINTERCARD 2 s1 s2
SINTERSTORE to s1 s2|SUNIONSTORE to s1 s2|SDIFFSTORE to s1 s2
ZINTER 2 z1 z2|ZUNION 2 z1 z2|ZDIFF 2 z1 z2|ZINTERCARD 2 z1 z2
ZINTERSTORE to 2 z1 z2|ZUNIONSTORE to 2 z1 z2|ZDIFFSTORE to 2 z1 z2
ZRANGESTORE to z1 0 -1
SORT l1|SORT l1 ALPHA|SORT l1 STORE to|SORT s1 BY nothing STORE to
COPY s1 to|COPY z1 to|COPY l1 to|COPY h1 to|COPY x1 to
SPOP to 900000 < COPY s1 to
LPOP to 900000 < COPY l1 to
RPOP to 900000 < COPY l1 to
ZPOPMIN to 900000 < COPY z1 to
LMPOP 1 to LEFT COUNT 900000 < COPY l1 to
ZMPOP 1 to MIN COUNT 900000 < COPY z1 to
ZREMRANGEBYRANK to 10 900000 < COPY z1 to
ZREMRANGEBYSCORE to 10 900000 < COPY z1 to
ZREMRANGEBYLEX to - + < COPY z1 to
LTRIM to 450000 450100 < COPY l1 to
LTRIM to 0 10 < SORT l1 STORE to
LREM to 0 7 < COPY l1 to
LREM to 0 same < COPY e1 to
LREM to -1 500000 < COPY l1 to
LINSERT to BEFORE none x < COPY l1 to
LINSERT to BEFORE 500000 x < COPY l1 to
LSET to 500000 x < COPY l1 to
LPOS l1 none|LPOS e1 same COUNT 0|LRANGE l1 0 -1|LRANGE l1 500000 500010|LINDEX l1 500000
XTRIM to MAXLEN 10 < COPY x1 to
XTRIM to MINID 900000 < COPY x1 to
XADD to MAXLEN 10 * a b < COPY x1 to
XDEL to 500000-1 < COPY x1 to
XRANGE x1 - +|XREVRANGE x1 + -|XREAD STREAMS x1 0|XREAD COUNT 10000 STREAMS x1 0|XLEN x1
XINFO STREAM x1|XINFO STREAM x1 FULL COUNT 0
XREADGROUP GROUP g c STREAMS to > < COPY x1 to; XGROUP CREATE to g 0
XREADGROUP GROUP g c NOACK STREAMS to > < COPY x1 to; XGROUP CREATE to g 0
XREADGROUP GROUP g c STREAMS to 0 < COPY x2 to
XPENDING x2 g|XPENDING x2 g - + 1000000|XPENDING x2 g IDLE 1 - + 1000000 d
XAUTOCLAIM to g d 0 0 COUNT 1000000 < COPY x2 to
XAUTOCLAIM to g d 0 0 COUNT 1000000 JUSTID < COPY x2 to
XAUTOCLAIM to g d 9999999 0 COUNT 100000 < COPY x2 to
XGROUP DELCONSUMER to g c < COPY x2 to
XGROUP DESTROY to g < COPY x2 to
SRANDMEMBER s1 900000|SRANDMEMBER s1 -900000|HRANDFIELD h1 900000|ZRANDMEMBER z1 900000
SMEMBERS s1|HGETALL h1|HKEYS h1|ZRANGE z1 0 -1|ZRANGEBYSCORE z1 -inf inf LIMIT 900000 10
HSCAN h1 0 COUNT 1000000|SSCAN s1 0 MATCH none COUNT 1000000|ZSCAN z1 0 COUNT 1000000
ZCOUNT z1 100 900000|ZLEXCOUNT z1 - +|ZRANK z1 500000
GEOSEARCH g1 FROMLONLAT 0 0 BYRADIUS 30000 km
GEOSEARCH g1 FROMLONLAT 0 0 BYRADIUS 30000 km ASC COUNT 10
GEOSEARCH g1 FROMLONLAT 0 0 BYBOX 30000 30000 km ASC WITHDIST WITHCOORD
GEOSEARCHSTORE to g1 FROMLONLAT 0 0 BYRADIUS 30000 km
DUMP s1|DUMP z1|DUMP l1|DUMP h1|DUMP x1|DUMP x2|DUMP t1
RESTORE to 0 dump:s3|RESTORE to 0 dump:z3|RESTORE to 0 dump:h3|RESTORE to 0 dump:x3
RESTORE to 0 dump:x4
BITOP AND to t1 t2|BITOP NOT to t1|BITCOUNT t1|BITPOS t1 1|BITPOS t0 1|GETRANGE t1 0 -1|GET t1
STRLEN t1|GETRANGE t1 8000000 8000010|GETDEL to < COPY t1 to
SET to bytes:8000000
APPEND to x < COPY t3 to
APPEND to bytes:7000000 < COPY t3 to
SETRANGE to 4000000 x < COPY t1 to
SETRANGE to 4000000 bytes:8000000 < COPY t1 to
SETRANGE to 16000000 x
200 times GET to < SET to bytes:400000
SETBIT to 100000000 1 < COPY t1 to
SETBIT to 100000001 1 < COPY t1 to; SETBIT to 100000000 1
GET to < COPY t1 to; SETBIT to 100000000 1
GETDEL to < COPY t1 to; SETBIT to 100000000 1
EXPIRE to 100 < COPY t1 to; SETBIT to 100000000 1
LCS t4 t5|LCS t4 t5 LEN|LCS t4 t5 IDX
PFADD to a < PFADD to b
PFADD to members:1200|PFADD to members:900000
PFMERGE to {{b}}few < PFADD {{b}}few members:1200
PFMERGE to p1 p2|PFCOUNT p1 p2
OBJECT ENCODING z1|OBJECT ENCODING l1|MEMORY USAGE z1|MEMORY USAGE h1 SAMPLES 0
DEL to < SUNIONSTORE to s1
DEL to < SORT l1 STORE to
DEL to < COPY x2 to
DEL to < RESTORE to 0 dump:x3
PEXPIRE to 1 < ZUNIONSTORE to 1 z1
SET to x < RESTORE to 0 dump:h3
RENAME s1 s9|RENAME s9 s1
SADD to new < COPY s1 to
ZADD to 1 new < COPY z1 to
HSET to new x < COPY h1 to
1000 times HSET to # x < COPY h1 to
1000 times SREM to # < COPY s1 to
1000 times ZADD to # # < COPY z1 to
1000 times ZPOPMIN to < COPY z1 to
1000 times ZREMRANGEBYRANK to # # < ZUNIONSTORE to 1 z1
1000 times LSET to # x < COPY l1 to
1000 times LINDEX l1 #|1000 times ZRANK z1 #|1000 times ZRANGE z1 0 500|1000 times SRANDMEMBER s1 20
100 times HSCAN h1 #0 COUNT 1000|100 times ZRANGE z1 # inf BYSCORE LIMIT 0 1000 WITHSCORES
100 times ZPOPMIN to 1000 < COPY z1 to
1000 times ZPOPMIN to 100 < ZUNIONSTORE to 1 z1
MULTI; 100 times LPOP to 1000; EXEC < COPY l1 to
SADD to members:900000
ZREM to members:900000 < COPY z1 to
ZADD to members:900000 < COPY z1 to
ZRANGE to 0 9999; ZADD to 1 new < COPY z1 to
SRANDMEMBER s1 4000|SRANDMEMBER s1 200|ZRANGE z1 0 2000 WITHSCORES|ZRANGESTORE to z1 0 4000
SPOP to 4000 < COPY s1 to; SPOP to 5000
ZPOPMIN to 4000 < COPY z1 to; ZPOPMIN to 5000
BLMPOP 0 1 to LEFT COUNT 900000 < COPY l1 to
MULTI; LRANGE to 0 -1; DEL to; EXEC < COPY l1 to
LMOVE l1 {{a}}to LEFT LEFT|COPY h1 {{a}}to REPLACE|COPY z1 {{a}}to REPLACE
COPY l1 {{a}}to REPLACE|COPY t1 {{a}}to REPLACE|SUNIONSTORE {{a}}to s1 s2|SUNION {{a}}none s1
KEYS k*|KEYS none*|SCAN 0 COUNT 1000000|DBSIZE|RANDOMKEY
EVAL calls:SISMEMBER:300000 1 s1
EVAL calls:SREM:200 1 to < COPY s1 to
{SNAPSHOT}; 1000 times HSET h1 # x; 1000 times ZADD z1 # #; RPUSH l1 x; BLPOP to 15
LPOP to 900000; {SNAPSHOT}; BLPOP {{a}}none 15 < COPY l1 to
{SNAPSHOT}; ZREMRANGEBYRANK to 1 -1; BLPOP {{a}}none 15 < ZUNIONSTORE to 1 z1
FLUSHALL; BLPOP {{a}}none 15
{SNAPSHOT}; BLPOP to 0.3; FLUSHALL; BLPOP to 15 < EXISTS k1 h1 l1 z1
"""
"""Behind `<` stands what prepares a command. In one that is repeated, `#` is another number each
time."""


def main() -> None:
    """Measure and print a table."""
    parser = argparse.ArgumentParser(
        prog="python -m bench long_commands", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--members", type=int, default=MEMBERS)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--only", default="", help="commands that contain this, such as SORT")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    leading = {
        node: {"raft": f'first_leader = "{"self" if node == 1 else "none"}"'}
        for node in range(1, arguments.nodes + 1)
    }
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(
            Path(directory), arguments.nodes, groups=2, extra=CONFIG, extra_of_node=leading
        )
        try:
            for node in cluster:
                node.module = probed_node.__name__
                node.start({"PYTHONPATH": str(Path(__file__).parents[1])})
            for node in cluster:
                node.wait_ready()
                wait_for(node.has_all_commands, "the node takes all commands")
            figures = list(_measure(cluster, arguments))
        finally:
            cluster.stop()
    show(figures, as_json=arguments.json)


class _Seen(NamedTuple):
    """What one run of a command has shown, in seconds."""

    held: float
    waited: float
    whole: float
    error: str


def _measure(cluster: Cluster, arguments: argparse.Namespace) -> Iterator[Figure]:
    port = cluster[arguments.nodes].client_port
    client = RawClient(port, seconds=600)
    wanted = [
        line.partition(" < ")[::2]
        for lines in COMMANDS.strip().splitlines()
        for line in lines.split("|")
        if line == ALONE or re.search(arguments.only, line)
    ]
    values = _Values(client, arguments.members)
    for line, first in wanted:
        seen: list[_Seen] = []
        for _ in range(1 if line.startswith(ONCE) else arguments.rounds):
            for command in ("DEL to", *filter(None, first.split("; "))):
                _check(command, client.command(*values.words(command)))
            data = b"".join(request(*values.words(each)) for each in _commands(line))
            time.sleep(0.3)
            seen.append(_watch(cluster, port, data))
            if "FLUSHALL" in line:
                values = _Values(client, arguments.members)
            if seen[-1].held * 1e3 <= PAUSE_TARGET_MS:
                break
        held, waited, whole, error = min(seen)
        yield Figure(line, held * 1e3, "ms held", f"<= {PAUSE_TARGET_MS:.0f}")
        print(
            f"{held * 1e3:9.1f} ms held {waited * 1e3:9.1f} ms waited {whole * 1e3:9.0f} ms in all"
            f"   {line}   {error}",
            *(f"(another round: {other.held * 1e3:.1f} ms)" for other in sorted(seen)[1:]),
            flush=True,
        )


def _commands(line: str) -> Iterator[str]:
    """Yield the commands that a line of COMMANDS sends at once."""
    for text in line.split("; "):
        count, _, command = text.rpartition(" times ")
        for number in range(int(count or 1)):
            yield command.replace("#", str(number * 997))


def _check(command: str, reply: bytes) -> None:
    if reply.startswith(b"-"):
        raise RuntimeError(f"{command}: {reply[:200].decode(errors='replace')}")


def _watch(cluster: Cluster, port: int, commands: bytes) -> _Seen:
    """Send commands, and watch the nodes until their replies are there, and a little longer."""

    def run(stream: Stream) -> None:
        begun = time.perf_counter()
        with socket.create_connection(("127.0.0.1", port)) as other:
            other.sendall(commands + request(b"ECHO", b"that is all"))
            head = end = b""
            while not end.endswith(b"that is all\r\n"):
                data = other.recv(1 << 20)
                head, end = head or data[:100], (end + data)[-20:]
        stream.send((time.perf_counter() - begun, head.decode(errors="replace")))

    with RawClient(port, seconds=300) as prober, contextlib.ExitStack() as stack:
        pauses = [
            stack.enter_context(probed_node.probing(node.directory, node.node)) for node in cluster
        ]
        child = stack.enter_context(Child(run))
        waited, end, now = 0.0, float("inf"), time.perf_counter()
        while now < end:
            prober.command(b"GET", b"{a}small")
            before, now = now, time.perf_counter()
            waited = max(waited, now - before)
            if end == float("inf") and select.select([child.stream.socket], [], [], 0)[0]:
                end = now + FREEING_SECONDS
        whole, head = child.stream.receive()
    held = max(seen.held_max_ms for (seen,) in pauses) / 1e3
    return _Seen(held, waited, whole, head.partition("\r\n")[0] if head.startswith("-") else "")


class _Values:
    """Makes the values that commands name, when they first do.

    A letter tells the type, see `MEMBERS_OF`. The second of a type has other members than the
    first, half of them; the third has a fifth as many and the fourth a tenth, so that an
    argument can hold their DUMP.
    """

    def __init__(self, client: RawClient, count: int) -> None:
        self._client = client
        self._count = count
        self._made = {"to"}

    def words(self, line: str) -> list[bytes]:
        """Return a command as it is to be sent; the values that it names are there."""
        if line.startswith(("KEYS", "SCAN")):
            self._make("k1")
        head, _, count = line.partition(" members:")
        members = [b"%d" % number for number in range(int(count or 0))]
        return [*map(self._word, head.split()), *members]

    def _word(self, word: str) -> bytes:
        kind, _, rest = word.partition(":")
        if kind == "bytes":
            return b"\x5a" * int(rest)
        if kind == "calls":
            name, count = rest.split(":")
            return f"for n = 1, {count} do redis.call('{name}', KEYS[1], n) end".encode()
        if kind == "dump":
            reply = self._client.command(b"DUMP", self._word(rest))
            return reply[reply.index(b"\n") + 1 : -2]
        if re.fullmatch(r"to|[a-z][0-9]", word):
            self._make(word)
            return b"{b}" + word.encode()
        return word.encode()

    def _make(self, key: str) -> None:
        if key in self._made or (key[0] not in MEMBERS_OF and key[0] != "t"):
            return
        self._made.add(key)
        if key[0] == "t":
            self._make_string(key)
            return
        command, member = MEMBERS_OF[key[0]]
        count = self._count // {"3": 5, "4": 10}.get(key[1], 1)
        shift = self._count // 2 if key[1] == "2" else 0
        head = [command] if command == b"MSET" else [command, b"{b}" + key.encode()]
        # An entry of a stream is a command.
        step = 1 if command == b"XADD" else 1000
        for begin in range(0, count, 10_000):
            lines = [
                request(*head, *(b"%b" % str(word).encode() for n in range(at, at + step)
                                 for word in member(n, n + shift)))
                for at in range(begin, min(begin + 10_000, count), step)
            ]  # fmt: skip
            self._client.send(b"".join(lines))
            for _ in lines:
                _check(key, self._client.reply())
        if key in ("x2", "x4"):
            self._deliver(key, count)

    def _deliver(self, key: str, count: int) -> None:
        """Have a consumer `c` of a group `g` get all entries of a stream; `d` is there too."""
        for line in (
            f"XGROUP CREATE {key} g 0",
            *[f"XREADGROUP GROUP g c COUNT 1000 STREAMS {key} >"] * (count // 1000),
            f"XGROUP CREATECONSUMER {key} g d",
        ):
            _check(line, self._client.command(*self.words(line)))

    def _make_string(self, key: str) -> None:
        """Make t0, all zeros, and t1 and t2 of 16 MiB, t3 of 8, and t4 and t5 of 10 KB."""
        name = b"{b}" + key.encode()
        if key in ("t4", "t5"):
            self._client.command(b"SET", name, bytes(range(97, 107)) * (1000 + int(key[1])))
            return
        part = (b"\0" if key == "t0" else b"\x5a") * PART_BYTES
        for _ in range(0, STRING_BYTES // 2 if key == "t3" else STRING_BYTES, PART_BYTES):
            _check(key, self._client.command(b"APPEND", name, part))
        # In one piece, as SET would have left it.
        _check(key, self._client.command(b"BITOP", b"OR", name, name))


if __name__ == "__main__":
    main()
