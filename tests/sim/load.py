"""Load for a simulated cluster: commands that cost virtual CPU time, and crowds that send them."""

import asyncio
import contextlib
from collections import Counter

from rafter_core.slices import STEPS_PER_TURN
from rafter_kv.data.commands.table import OPERATIONS, READ_OPERATIONS
from rafter_kv.results import LongCommand
from rafterd.shard import client_services, data_groups
from rafterd.testing.loops import SimLoop
from tests.nemesis.clients import Connection, LostError
from tests.sim.plans import CLIENT_PORT

GAVE_UP = "gave up"
# The loop lets the script's fiber look at the clock.
SCRIPT = b"""redis.call('EXISTS', unpack(KEYS))
local parts = math.max(1, math.floor(ARGV[1] * ARGV[2]))
for part = 1, parts do redis.log(redis.LOG_WARNING, ARGV[1] / parts)
for i = 1, 8 do redis.call('STRLEN', KEYS[1]) end end return redis.call('INCR', KEYS[1])"""


def script(seconds, *keys, pauses_per_second=25):
    """Return a command that takes so long, and increments its first key.

    A real script pauses 100 times a second, which takes longer to simulate.
    """
    keys = keys or (b"done",)
    return (b"EVAL", SCRIPT, b"%d" % len(keys), *keys, b"%f" % seconds, b"%d" % pauses_per_second)


def charge_for_scripts(monkeypatch):
    """Let `redis.log` advance the clock within a loop iteration, and delay the next one."""
    spent, end_turn = Counter(), SimLoop._end_turn

    def work(_level, text, **_fields):
        loop = asyncio.get_running_loop()
        loop.clock._since_local += float(text)
        spent[loop] += float(text)

    def end_later(loop):
        if seconds := spent.pop(loop, 0):
            loop.clock._since_local -= seconds
            loop.pause(seconds)
        end_turn(loop)

    monkeypatch.setattr(data_groups, "log_script", work)
    monkeypatch.setattr(client_services, "log_script", work)
    monkeypatch.setattr(SimLoop, "_end_turn", end_later)


def charge_for_commands(monkeypatch, **seconds_by_name):
    """Let data commands take time too, on each replica that executes them.

    Needs `charge_for_scripts`. Plain GET and SET bypass the tables, and stay free.
    """

    def slowly(operation, seconds):
        def run(keyspace, command, now_ms):
            data_groups.log_script(0, seconds)
            return operation(keyspace, command, now_ms)

        return run

    for name, seconds in seconds_by_name.items():
        slow = slowly(OPERATIONS[name.encode()], seconds)
        for table in OPERATIONS, READ_OPERATIONS:
            if name.encode() in table:
                monkeypatch.setitem(table, name.encode(), slow)


def make_long(monkeypatch, name, seconds):
    """Let a command take so long in slices, as on a large value. Needs `charge_for_scripts`."""
    operation = OPERATIONS[name]

    def slices(keyspace, command, now_ms):
        for _ in range(round(25 * seconds)):
            data_groups.log_script(0, 1 / 25)
            yield STEPS_PER_TURN
        return operation(keyspace, command, now_ms)

    for table in OPERATIONS, READ_OPERATIONS:
        if name in table:
            monkeypatch.setitem(table, name, lambda *arguments: LongCommand(slices(*arguments)))


class Application:
    """Clients with a common name and timeout. After a timeout they close their connection."""

    def __init__(self, cluster, name, timeout_seconds=60.0, node=0):
        self.world, self._name, self._timeout_seconds = cluster.world, name, timeout_seconds
        nodes = [cluster.entrances[node]] if node else cluster.nodes.values()
        self._addresses = [(each.host, CLIENT_PORT) for each in nodes]
        self._loop = cluster._make_loop(name)
        self._tasks, self._free, self.opened = [], [], 0
        self.outcomes = Counter()
        self.longest_seconds = 0.0

    def send(self, commands, *, reads=True):
        """Send a pipeline on a free or new connection."""
        self._tasks.append(self._loop.create_task(self._call(commands, reads)))

    def repeat(self, commands, seconds, clients=1, pause_seconds=0.0):
        """Have clients send a pipeline whenever they have the replies."""
        end = self.world.now + seconds

        async def run():
            while self.world.now < end:
                await self._call(commands, True)
                await asyncio.sleep(pause_seconds)

        self._tasks += [self._loop.create_task(run()) for _ in range(clients)]

    def offer(self, commands, rate, seconds):
        """Send at a rate, whatever the replies; return the outcomes of that time."""
        before = self.outcomes.copy()
        for _ in range(int(rate * seconds)):
            self.send(commands)
            self.world.run_until(self.world.now + 1 / rate)
        return self.outcomes - before

    def finish(self):
        """Wait for all replies, and return their counts: "ok", or the code of an error."""
        self.world.wait(120.0, lambda: all(task.done() for task in self._tasks))
        for task in self._tasks:
            task.result()
        while self._free:
            self._free.pop().close()
        return dict(self.outcomes)

    async def _call(self, commands, reads):
        connection = self._free.pop() if self._free else await self._open()
        began = self.world.now
        connection.send(commands)
        if reads:
            with contextlib.suppress(LostError):
                for _ in commands:
                    reply = await connection.receive(self._timeout_seconds)
                    is_error = isinstance(reply, Exception)
                    self.outcomes[str(reply).split()[0] if is_error else "ok"] += 1
                self.longest_seconds = max(self.longest_seconds, self.world.now - began)
                self._free.append(connection)
                return
            self.outcomes[GAVE_UP] += 1
        connection.close()

    async def _open(self):
        self.opened += 1
        name = f"{self._name}-{self.opened}".encode()
        connection = await Connection.open(self._addresses[self.opened % len(self._addresses)])
        connection.send([(b"CLIENT", b"SETNAME", name)])
        await connection.receive(60.0)
        return connection
