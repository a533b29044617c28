"""Random replies cannot be compared with those of Redis, so their distribution is checked.

The cluster is simulated, so the picks are the same in each run of the tests.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import count, pairwise
from typing import Any

import pytest

from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import slot_of, slot_ranges
from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.nemesis.clients import Connection
from tests.sim.plans import CLIENT_PORT, make_plan
from tests.sim.simulation import Cluster
from tests.support.scale import scaled

MEMBERS, RUNS = 4, 32
LARGE_BYTES = 5000
"""Members of this size make a value too large to be copied to a script."""
SKEW_MAX = 22.0
"""Chi-squared with three degrees of freedom: even picks exceed it once in 15,000 samples."""

Command = tuple[bytes, ...]
_OWNERS = SlotTable(1, slot_ranges(2)).group_by_slot
HERE, THERE = (
    next(b"{%d}" % tag for tag in count() if _OWNERS[slot_of(b"%d" % tag)] == group)
    for group in (1, 2)
)
SET, HASH, SORTED, POOL = (HERE + name for name in (b"set", b"hash", b"sorted", b"pool"))
READS: list[Command] = [
    (b"SRANDMEMBER", SET), (b"HRANDFIELD", HASH), (b"ZRANDMEMBER", SORTED),
    (b"SRANDMEMBER", SET, b"1"), (b"HRANDFIELD", HASH, b"-1"), (b"ZRANDMEMBER", SORTED, b"2"),
][: scaled(3, 6)]  # fmt: skip
RANDOMKEY: Command = (b"RANDOMKEY",)
KEYS = [b"0" + HERE, b"1" + HERE, b"2" + HERE, b"3" + THERE]
"""The keys of database 1. The groups have different numbers of them."""
SCRIPT = b"""local replies = {}
for at, line in ipairs(ARGV) do
    local words = {}
    for word in line:gmatch('%S+') do words[#words + 1] = word end
    replies[at] = redis.call(unpack(words))
end
return replies"""


class Picker:
    """A client at a node that does not lead the group of the collections."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.leader = cluster.nodes[1].shards[0].services.host.services[1].replica.leader
        self.node = self.leader % len(cluster.nodes) + 1
        self.database = b"0"

    def send(self, *commands: Command, is_pipelined: bool = True) -> list[Any]:
        async def talk() -> list[Any]:
            address = self.cluster.nodes[self.node].host, CLIENT_PORT
            replies = []
            with contextlib.closing(await Connection.open(address)) as connection:
                everything = [(b"SELECT", self.database), *commands]
                for part in [everything] if is_pipelined else [[each] for each in everything]:
                    connection.send(part)
                    replies += [await connection.receive(20.0) for _ in part]
            return replies[1:]

        task = self.cluster._make_loop("of a test").create_task(talk())
        self.cluster.world.wait(60.0, task.done)
        return task.result()

    def plain(self, commands: Sequence[Command]) -> list[Any]:
        return self.send(*commands, is_pipelined=False)

    def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        return self.send(*commands)

    def multi(self, commands: Sequence[Command]) -> list[Any]:
        return [*self.send((b"MULTI",), *commands, (b"EXEC",))[-1]]

    def script(self, commands: Sequence[Command]) -> list[Any]:
        keys = {command[1]: None for command in commands if len(command) > 1}
        lines = map(b" ".join, commands)
        return [*self.send((b"EVAL", SCRIPT, b"%d" % len(keys), *keys, *lines))[0]]


@dataclasses.dataclass(frozen=True)
class Path:
    """A way to execute commands. Those in `before` come first, and decide how they travel."""

    run: Callable[[Picker, Sequence[Command]], list[Any]]
    before: Sequence[Command] = ()
    pops: bool = True
    member_bytes: int = 1
    is_at_leader: bool = False
    is_one_by_one: bool = False
    """Whether each run has one kind of pick: more round trips would relocate a script."""


READ_HERE, READ_THERE = (b"EXISTS", KEYS[0]), (b"EXISTS", KEYS[3])
WRITE_HERE, WRITE_THERE = (b"INCR", KEYS[0]), (b"INCR", KEYS[3])
PATHS = {
    "plain": Path(Picker.plain),
    "plain at the leader": Path(Picker.plain, is_at_leader=True),
    "follower read": Path(Picker.pipeline, [READ_HERE] * 16, pops=False),
    "pipeline": Path(Picker.pipeline, [WRITE_HERE]),
    "cross-group pipeline": Path(Picker.pipeline, [WRITE_THERE]),
    "read-only MULTI": Path(Picker.multi, pops=False),
    "writing MULTI": Path(Picker.multi, [WRITE_HERE]),
    "read-only cross-group MULTI": Path(Picker.multi, [READ_THERE], pops=False),
    "cross-group MULTI": Path(Picker.multi, [WRITE_THERE, WRITE_HERE]),
    "interactive MULTI": Path(Picker.multi, [(b"COPY", KEYS[3], KEYS[0], b"REPLACE")]),
    "script": Path(Picker.script),
    "script on written values": Path(Picker.script, [(b"PERSIST", k) for k in (SET, HASH, SORTED)]),
    "cross-group script, small values": Path(Picker.script, [WRITE_THERE]),
    "cross-group script, large values": Path(
        Picker.script, [WRITE_THERE], member_bytes=LARGE_BYTES, is_one_by_one=True
    ),
    "relocated script": Path(
        Picker.script, [WRITE_THERE, *[(b"SCARD", SET)] * 8], member_bytes=LARGE_BYTES
    ),
}
QUICK = ("pipeline", "cross-group MULTI", "script", "cross-group script, small values")


@pytest.fixture
def picker() -> Iterator[Picker]:
    world = World(1)
    with determined_by(world):
        plan = dataclasses.replace(
            make_plan(world.draw, ()), nodes=3, replication=3, groups=2, shards=1,
            starts_old=False, has_moves=False, buggify_chance=0.0, delay_seconds=(1e-4, 1e-3),
            sync_seconds=(1e-4, 1e-3), settings={"storage.segment_bytes": 1 << 20},
        )  # fmt: skip
        cluster = Cluster(world, plan)
        for node in cluster.nodes.values():
            node.start()
        cluster._await_start()
        world.run_until(world.now + 1.0)
        yield Picker(cluster)
        world.raise_violation()


def skew(picks: Sequence[int]) -> float:
    """Return chi-squared for picks from `range(MEMBERS)`."""
    counts, expected = Counter(picks), len(picks) / MEMBERS
    return sum((counts[member] - expected) ** 2 for member in range(MEMBERS)) / expected


def distances(pairs: Iterator[tuple[int, int]]) -> list[int]:
    """Those of independent picks are even too."""
    return [(second - first) % MEMBERS for first, second in pairs]


def check_picks(picker: Picker, path: Path, steps: list[list[Command]]) -> None:
    """Run all steps twice in each run. The last command of a step picks."""
    commands, positions = [*path.before], []
    for step in steps * 2:
        commands += step
        positions.append(len(commands) - 1)
    runs = []
    for _ in range(RUNS):
        replies = path.run(picker, commands)
        chosen = [replies[at][0] if type(replies[at]) is list else replies[at] for at in positions]
        runs.append([int(member[:1]) for member in chosen])
    columns = [*zip(*runs, strict=True)]
    for step, first, second in zip(steps, columns, columns[len(steps) :], strict=False):
        name = b" ".join(step[-1])
        assert max(skew(first), skew(second)) < SKEW_MAX, f"{name!r} prefers some members"
        assert skew(distances(pairwise(first))) < SKEW_MAX, f"{name!r} depends on the last run"
        within = distances(zip(first, second, strict=True))
        assert skew(within) < SKEW_MAX, f"{name!r} depends on its first pick of the run"


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in QUICK else pytest.mark.long) for name in PATHS]
)
def test_picks_are_spread_evenly(picker: Picker, name: str) -> None:
    path = PATHS[name]
    members = [b"%d" % number * path.member_bytes for number in range(MEMBERS)]
    for member in members:
        picker.send(
            (b"SADD", SET, member), (b"HSET", HASH, member, b"1"), (b"ZADD", SORTED, b"1", member)
        )
    picker.send(*[(b"SET", key, b"0") for key in KEYS])
    if path.is_at_leader:
        picker.node = picker.leader
    steps = [[read] for read in READS]
    for part in [[step] for step in steps] if path.is_one_by_one else [steps]:
        check_picks(picker, path, part)
    if path.pops:  # apart from the reads, since its round trips relocate a script
        check_picks(picker, path, [[(b"SUNIONSTORE", POOL, SET), (b"SPOP", POOL)]])
    picker.database = b"1"
    picker.send(*[(b"SET", key, b"0") for key in KEYS])
    check_picks(picker, path, [[RANDOMKEY]])
