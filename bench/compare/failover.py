"""The write outage after a leader is killed.

A key is written every few milliseconds through the members that stay, whether the writes before
have been answered or not. What counts is the time from the kill to the first acknowledgement of a
write that was sent when the leader was gone.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple, Protocol

from bench.compare import load

KEY = b"key:000000000000"
"""The key that the load generator's probe writes."""
SECONDS_MAX = 30
WRITES_BEFORE = 100
"""Writes that are acknowledged before the leader is killed: all goes well then."""


class Leader(NamedTuple):
    """The member that leads a key."""

    others: list[str]
    """Where clients find the members that do not."""
    kill: Callable[[], None]
    """Kills it by signal 9 and returns when it is gone."""


class MembersWithLeader(Protocol):
    """Running servers of which one leads."""

    def load(self) -> list[str]:
        """Return the load generator's options."""

    def leader_of(self, key: bytes) -> Leader:
        """Return who leads a key now."""


def seconds_without_writes(members: MembersWithLeader) -> float:
    """Kill the leader and return how long it took until a write was acknowledged again."""
    leader = members.leader_of(KEY)
    arguments = ["-task", "probe", *members.load(), "-addresses", ",".join(leader.others)]
    with subprocess.Popen(
        [load.build(), *arguments, "-measured", f"{SECONDS_MAX}s"], stdout=subprocess.PIPE
    ) as probe:
        assert probe.stdout is not None
        writes = (tuple(map(int, line.split())) for line in probe.stdout)
        try:
            for _ in range(WRITES_BEFORE):
                next(writes, None)
            killed = time.time_ns()
            leader.kill()
            acknowledged = first_acknowledged(writes, sent_from=time.time_ns())
        finally:
            probe.kill()
    return (acknowledged - killed) / 1e9


def first_acknowledged(writes: Iterable[tuple[int, ...]], sent_from: int) -> int:
    """Return when the first write was acknowledged that was sent at a moment or later.

    `writes` are (sent, acknowledged), in the order in which they were acknowledged.
    """
    for sent, acknowledged in writes:
        if sent >= sent_from:
            return acknowledged
    raise RuntimeError(f"no write was acknowledged within {SECONDS_MAX} s")
