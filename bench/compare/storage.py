"""What keys cost one node of rafter, beside Redis: memory, and time to start again."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple, Protocol

import redis

from bench.compare import load
from bench.compare.members import directory_of
from bench.compare.rafter_members import Settings, running_rafter
from bench.compare.redis_members import running_redis
from tests.cluster.workload import connect

START_SECONDS_MAX = 600.0
POLL_SECONDS = 0.01
REST_SECONDS = 20.0
"""By then rafter has packed the collections that nobody uses."""


class Content(NamedTuple):
    """What each key has."""

    title: str
    value_bytes: int
    fields: int = 0
    """The number of hash fields; 0 for a string."""

    keys_share: int = 1
    """The key count is divided by this."""


CONTENTS = (
    Content("string of 64 bytes", 64),
    Content("string of 10 bytes", 10),
    Content("hash of 100 fields", 10, fields=100, keys_share=10),
)


class Stored(NamedTuple):
    """One server, started with keys that it had."""

    server: str
    content: Content
    keys: int
    start_seconds: float
    """From the start of the process until it finds a key."""
    memory_bytes: int
    """Resident memory of all its processes, what they share counted once."""


class Single(Protocol):
    """One running server."""

    @property
    def address(self) -> str:
        """Where clients find it."""

    def pids(self) -> list[int]:
        """Return all its processes."""

    def restart(self) -> float:
        """Stop it in order, start it again, and return when that was, by the monotonic clock."""


def measure_storage(
    server: str,
    content: Content,
    strings: int,
    settings: Settings,
    tell: Callable[[str], None],
    rest_seconds: float = REST_SECONDS,
) -> Stored:
    """Fill an empty server with keys, start it again, and look."""
    keys = strings // content.keys_share
    with directory_of(server) as directory, _running(server, directory, settings) as single:
        tell(f"{server}: writes {keys:,} keys, each a {content.title}")
        load.fill(single.address, keys, content.value_bytes, content.fields)
        tell(f"{server}: starts again")
        started = single.restart()
        _wait_until_served(single.address, keys)
        seconds = time.monotonic() - started
        time.sleep(rest_seconds)
        return Stored(server, content, keys, seconds, memory_of(single.pids()))


@contextlib.contextmanager
def _running(server: str, directory: Path, settings: Settings) -> Iterator[Single]:
    if server == "rafter":
        with running_rafter(directory, settings, nodes=1) as rafter:
            yield rafter
    else:
        with running_redis(directory, servers=1) as primary:
            yield primary


def _wait_until_served(address: str, keys: int) -> None:
    """Return as soon as all keys can be read; raise RuntimeError if one is missing then."""
    deadline = time.monotonic() + START_SECONDS_MAX
    with connect(int(address.rpartition(":")[2])) as client:
        while time.monotonic() < deadline:
            with contextlib.suppress(redis.RedisError):
                if client.exists(f"key:{keys - 1:012d}"):
                    if (found := client.dbsize()) != keys:
                        raise RuntimeError(f"{found} of {keys} keys are there after a restart")
                    return
            time.sleep(POLL_SECONDS)
    raise RuntimeError(f"{address} does not serve within {START_SECONDS_MAX} s")


def memory_of(pids: list[int]) -> int:
    """Return the resident memory of processes in bytes; a page that n of them share is 1/n each."""
    kibibytes = 0
    for pid in pids:
        text = Path(f"/proc/{pid}/smaps_rollup").read_text()
        kibibytes += sum(map(int, re.findall(r"^Pss:\s+(\d+) kB$", text, re.MULTILINE)))
    return kibibytes * 1024
