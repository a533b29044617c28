"""Which keys each command tracks and invalidates, compared with Redis 8."""

import contextlib

import pytest

from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.server.commands.table import COMMANDS
from tests.cluster.kit import running_cluster
from tests.differential.everything import Commands
from tests.differential.servers import PATIENT
from tests.differential.writes import WRITES
from tests.support.raw_client import RawClient, request
from tests.support.redis_server import running_redis_port
from tests.support.scale import scaled
from tests.support.tools import need_tool

ALL = b"all keys"
STALE_IN_REDIS = b"""BITFIELD SWAPDB XACK XACKDEL XAUTOCLAIM XCLAIM XGROUP XREADGROUP
XSETID""".split()
"""These can change what a read returns without an invalidation from Redis."""
READS = [
    [*name.split(b"|"), *(b"%d" % n for n in range(1, abs(spec.arity) - name.count(b"|")))]
    for name, spec in DATA_COMMANDS.items()
    if not (spec.is_write or name.startswith(b"RAFTER."))
    and spec.group not in ("json", "bf", "search")  # that Redis has no modules
] + [b"XREAD STREAMS a b 0 0".split()]
CONTEXTS = {
    "plain": lambda command: [command],
    "multi": lambda command: [[b"MULTI"], command, [b"EXEC"]],
    "script": lambda command: [[b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0", *command]],
}


class Client(RawClient):
    def __init__(self, port):
        super().__init__(port, seconds=60)
        self.invalidated = set()
        self.run([[b"HELLO", b"3"]])

    def run(self, commands):
        self.send(b"".join(request(*command) for command in commands))
        replies = []
        while len(replies) < len(commands):
            replies += self._next()
        return replies

    def track(self, options=b""):
        lines = b"CLIENT TRACKING OFF", b"CLIENT TRACKING ON " + options
        assert self.run([line.split() for line in lines]) == [b"+OK\r\n"] * 2
        self.invalidated = set()

    def take(self):
        self.run([[b"PING"]])
        found, self.invalidated = self.invalidated, set()
        return found

    def _next(self):
        reply = self.reply()
        if not reply.startswith(b">"):
            return [reply]
        self.invalidated.update(reply.split(b"\r\n")[5::2] or [ALL])
        return []


class Server:
    """A server of one process, which sends invalidations before it answers a later command."""

    def __init__(self, port, stack):
        self.actor, self.observer, self.other = (stack.enter_context(Client(port)) for _ in "123")

    def reset(self, options=b""):
        self.actor.run([[b"SELECT", b"0"], [b"FLUSHALL"]])
        self.other.run([[b"SELECT", b"13"], [b"DBSIZE"]])
        self.actor.track(options)
        self.observer.track(b"BCAST")

    def observe(self, commands):
        """Return the last reply, the keys that commands invalidate, and those that they track."""
        reply = self.actor.run(commands)[-1]
        self.other.run([[b"DBSIZE"]])  # waits for the commits of cross-group transactions
        changed, own = self.observer.take(), self.actor.take()
        # Tracking ignores the database, so these writes invalidate without changing the data.
        words = {word for command in commands for word in command[1:40] if len(word) < 30}
        self.other.run([*([b"SET", word, b""] for word in words), [b"DBSIZE"]])
        self.observer.take()
        return reply, changed, own, self.actor.take()


@pytest.fixture(scope="module", params=scaled([4], [1, 4]))
def servers(request, module_path):
    directory = module_path / str(request.param)
    with contextlib.ExitStack() as stack:
        ours = stack.enter_context(
            running_cluster(directory, 1, groups=request.param, extra=PATIENT)
        )
        port = stack.enter_context(running_redis_port(directory, program=need_tool("redis-server")))
        yield Server(ours[1].client_port, stack), Server(port, stack)


def differences(servers, commands, context, options=b""):
    for server in servers:
        server.reset(options)
    for command in commands:
        if command[0].upper() in (b"MULTI", b"EXEC", b"DISCARD", b"WATCH"):
            continue
        ours, theirs = (server.observe(CONTEXTS[context](command)) for server in servers)
        if command[0].upper() in STALE_IN_REDIS:
            ours = ours[0], ours[1] & theirs[1], ours[2] & theirs[2], ours[3]
        if command[0] == b"XREAD" and theirs[0].startswith(b"*1\r\n-ERR value is not"):
            theirs = *theirs[:3], set()  # Redis tracks its keys, although it has read none
        if ours[1:] != theirs[1:]:
            yield command[:9], ours[0][:30], theirs[0][:30], ours[1:], theirs[1:]


@pytest.mark.parametrize("context", CONTEXTS)
def test_commands_track_and_invalidate_the_keys_that_they_do_in_redis(servers, context):
    random = map(Commands, range(scaled(0, 1)))
    lists = [WRITES + READS, *(each.next_list() for each in random for _ in range(20))]
    found = [each for commands in lists for each in differences(servers, commands, context)]
    assert not found, "\n".join(map(str, found))


@pytest.mark.parametrize("context", ["plain", "multi"])
def test_noloop_hides_the_own_writes_as_in_redis(servers, context):
    writes = [each for each in WRITES if context == "multi" or not COMMANDS[each[0]].blocking]
    found = [*differences(servers, writes, context, b"BCAST NOLOOP")]
    assert not found, "\n".join(map(str, found))


@pytest.mark.parametrize(
    ("options", "lines"),
    [
        ("OPTIN", "CLIENT CACHING YES;GET a;SET b 1;MGET c d"),
        ("OPTIN", "CLIENT CACHING YES;MULTI;GET a;SET b 1;MGET c d;EXEC;GET e"),
        ("OPTIN", "GET a;CLIENT CACHING YES;EVAL READ 1 e b;EVAL READ 0 c;GET d"),
        ("OPTOUT", "CLIENT CACHING NO;EVAL READ 0 a;GET b;EVAL READ 0 c"),
        ("OPTOUT", "CLIENT CACHING NO;MULTI;EXEC;GET a;CLIENT CACHING NO;GET;GET b"),
        ("OPTOUT NOLOOP", "EVAL LOCK 1 a;EVAL LOCK 1 a"),
        ("NOLOOP", "SET a 1;GET a;SET a 2 NX;COPY a b;GET c"),
        ("", "GET c;XREAD BLOCK 1 STREAMS a b 0 0"),
        ("", "MULTI;EVAL READ 0 a;PING;EVAL LONG 0 b;EXEC"),
        ("", "EVAL LONG 0 a"),
        ("", "EVAL FAIL 0 a;EVALSHA none 1 b"),
    ],
)
def test_pipelines_track_as_in_redis(servers, options, lines):
    scripts = {
        "READ": "return redis.call('GET', ARGV[1])",
        "LOCK": "redis.call('SET', KEYS[1], 1, 'NX') return redis.call('GET', KEYS[1])",
        "LONG": "redis.call('TTL', ARGV[1]) local t = {} for i = 1, 1e5 do t[i] = i end return t",
        "FAIL": "redis.call('GET', ARGV[1]) error('x')",
    }
    commands = [[scripts.get(w, w).encode() for w in line.split()] for line in lines.split(";")]
    for server in servers:
        server.reset(options.encode())
    ours, theirs = (server.observe(commands) for server in servers)
    assert ours == theirs
    assert ours[-1]
