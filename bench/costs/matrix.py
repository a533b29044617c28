"""Measures the cells of the cost matrix on two servers."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import NamedTuple

from bench.clocks import cpu_time
from bench.costs.data import KEYLESS, KINDS, ONLY_IN_RAFTER, Command, Placeholders, words
from bench.costs.samples import IN_REDIS, PREPARATION, REFUSED, Sample, Work
from bench.costs.servers import Link, Running
from tests.support.waiting import wait_for

UNPIPELINED = ("KEYS", "SORT_RO")
"""These hold their connection, so each costs a round of its own."""
RATIO_MAX = 15
PIPELINE = 100
CALLS_PER_SCRIPT = 10
KEYS_MAX = 4000
FEW_MEMBERS = 10
"""A value of this size has only a few members, even for a command that processes all."""
REPETITIONS = (4, 16)
"""A figure above its bound is measured again, this many times as long. The last result counts."""
_IDLE_SECONDS, _IDLE_SHARE = 0.05, 0.2
"""A server is idle if it uses less than this share of a core for this long."""
_STREAM_SHARE = 8
"""Streams have no idle form and are slow to fill, so they get 1/N of the scattered members."""
_SCRIPT = b"""local at = 1
while at <= #ARGV do
  local last = at + ARGV[at]
  redis.call(unpack(ARGV, at + 1, last))
  at = last + 1
end"""


class Server(Link):
    """A connection, and the processes that execute its commands."""

    def __init__(self, port: int, pids: list[int], is_redis: bool = False) -> None:
        super().__init__(port)
        self._running = Running(port, pids)
        self._is_redis = is_redis
        self._dump = self._script = b""

    def fill(self, kind: str, size: int, key_count: int) -> None:
        """Replace all data with equal values. Freeing the old data must not count for a cell."""
        lines = [line.replace("{k}", "key:0") for line in KINDS[kind](size)]
        for begin in range(0, len(lines) + 1, PIPELINE):
            first = [] if begin else ["FLUSHALL", *PREPARATION]
            self.run([*map(words, first + lines[begin : begin + PIPELINE])])
        source = "FUNCTION DUMP" if kind in KEYLESS else "DUMP key:0"
        self._dump, self._script = self.run([words(source), [b"SCRIPT", b"LOAD", _SCRIPT]])
        keys = [] if kind in KEYLESS else range(1, key_count)
        step = max(1, 10_000 // size)
        for begin in range(0, len(keys), step):
            page = keys[begin : begin + step]
            self.run([[b"RESTORE", b"key:%d" % key, b"0", self._dump] for key in page])
        self.wait_idle()

    def wait_idle(self) -> None:
        """Wait for the end of background work, such as freeing or defragmenting."""
        busy_share = self._running.busy_share
        wait_for(lambda: busy_share(_IDLE_SECONDS) < _IDLE_SHARE, "the server is idle")

    def seconds(self, sample: Sample, calls: list[dict[str, object]], is_script: bool) -> float:
        """Return the CPU time of a pipeline of calls."""
        lines = [IN_REDIS.get(line, line) if self._is_redis else line for line in sample.lines]
        if sample.preparation:
            self.run([self._command(sample.preparation, call) for call in calls])
        commands = [self._command(line, call) for call in calls for line in lines]
        if is_script:
            counted = [[b"%d" % len(command), *command] for command in commands]
            commands = [
                sum(counted[at : at + CALLS_PER_SCRIPT], [b"EVALSHA", self._script, b"0"])
                for at in range(0, len(counted), CALLS_PER_SCRIPT)
            ]
        before = cpu_time(self._running.pids)
        self.run(commands, sample.name in REFUSED)
        return cpu_time(self._running.pids) - before

    def _command(self, line: str, call: dict[str, object]) -> Command:
        command = words(line.format(dump="DUMPED", **call))
        return [self._dump if word == b"DUMPED" else word for word in command]


class Cell(NamedTuple):
    """The CPU time of one command, in microseconds. `redis` is NaN if Redis lacks it."""

    sample: Sample
    size: int
    is_scattered: bool
    is_script: bool
    rafter: float
    redis: float

    @property
    def ratio(self) -> float:
        """How many times rafter takes longer."""
        return self.rafter / self.redis

    @property
    def is_too_slow(self) -> bool:
        """Whether it touches a few members, and exceeds RATIO_MAX."""
        is_few = self.sample.work in (Work.FEW, Work.SEARCH) or self.size <= FEW_MEMBERS
        return self.ratio > RATIO_MAX and is_few and self.sample.name not in UNPIPELINED

    @property
    def access(self) -> str:
        """Describes how the command is called."""
        return ("scattered" if self.is_scattered else "hot") + ", script" * self.is_script


class Matrix:
    """Gives each cell `seconds` of rafter's CPU time. Scattered keys have `members` in all."""

    def __init__(self, rafter: Server, redis: Server, seconds: float, members: int) -> None:
        self._servers = rafter, redis
        self._seconds = seconds
        self._members = members

    def cells(
        self, samples: list[Sample], size: int, is_plain: bool = False, repetitions: int = 1
    ) -> Iterator[Cell]:
        """Measure samples of one kind. With `is_plain`, only on a hot key and without scripts."""
        kind = samples[0].kind
        is_hot = is_plain or kind in KEYLESS
        members = self._members // (_STREAM_SHARE if kind.endswith("stream") else 1)
        key_count = 2 if is_hot else min(max(2, members // size), KEYS_MAX)
        for server in self._servers_of(kind):
            server.fill(kind, size, key_count)
        values = Placeholders(size, key_count)
        for sample in samples:
            for is_scattered in (False, True)[: 1 if is_hot else 2]:
                for is_script in (False, True)[: 1 if is_plain else 1 + sample.is_for_scripts]:
                    cell = Cell(sample, size, is_scattered, is_script, 0, 0)
                    cell = self._measure(cell, values, repetitions)
                    for more in () if is_plain else REPETITIONS:
                        cell = self._measure(cell, values, more) if cell.is_too_slow else cell
                    yield cell

    def _servers_of(self, kind: str) -> tuple[Server, ...]:
        return self._servers[:1] if kind in ONLY_IN_RAFTER else self._servers

    def _measure(self, cell: Cell, values: Placeholders, repetitions: int) -> Cell:
        servers = self._servers_of(cell.sample.kind)
        if repetitions > 1:  # background work may have caused the figure that is to be confirmed
            servers[0].wait_idle()

        def spend(count: int) -> list[float]:
            calls = [values.next(cell.is_scattered) for _ in range(count)]
            return [each.seconds(cell.sample, calls, cell.is_script) for each in servers]

        length = len(cell.sample.lines)
        count = PIPELINE // length
        if cell.sample.work in (Work.BULK, Work.QUADRATIC) and cell.size > FEW_MEMBERS:
            for count in (1, 10 // length, PIPELINE // length):
                rounds = [spend(count)]
                if rounds[0][0] > self._seconds:
                    break
        else:
            spend(count // 4)  # a hot key is unpacked
            rounds = [spend(count)]
        while len(rounds) < repetitions or sum(each[0] for each in rounds) < self._seconds:
            rounds.append(spend(count))
        while not any(each[-1] for each in rounds):  # the kernel has not yet counted a short run
            rounds.append(spend(count))
        own, *other = (
            sum(each) * 1e6 / (len(each) * count * length) for each in zip(*rounds, strict=True)
        )
        return cell._replace(rafter=own, redis=other[0] if other else math.nan)
