"""The CPU time of one shard with 100, 1,000 and 10,000 clients that wait, watch or subscribe.

Arrival and departure are measured per client, and a write per client that it answers (at least
one). So a figure that grows with the number of clients shows work that is worse than linear.
The exception is PUBLISH, which tries every pattern, as it does in Redis.
"""

from __future__ import annotations

import argparse
import resource
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from bench.figures import Figure, show
from tests.cluster.kit import Node, running_cluster
from tests.support.raw_client import RawClient

COUNTS = (100, 1000, 10_000)
WRITES = 100
POLL_SECONDS = 0.1
POLLS_MAX = 600


class Case(NamedTuple):
    """What each client sends, with its number for `#`, and a write that concerns them."""

    request: str
    write: str
    answers_all: bool = False


CASES = {
    "blpop": Case("BLPOP q 0", "RPUSH q job"),
    "blpop_own_key": Case("BLPOP q# 0", "RPUSH q# job"),
    "xreadgroup": Case("XREADGROUP GROUP g c# COUNT 1 BLOCK 0 STREAMS s >", "XADD s * f v"),
    "xread": Case("XREAD BLOCK 0 STREAMS s $", "XADD s * f v", answers_all=True),
    "watch": Case("WATCH k k#", "MSET k v k# v"),
    "subscribe": Case("SUBSCRIBE c", "PUBLISH c m", answers_all=True),
    "subscribe_own_channel": Case("SUBSCRIBE c#", "PUBLISH c# m"),
    "psubscribe_own_pattern": Case("PSUBSCRIBE c#:*", "PUBLISH c#:x m"),
}


def main() -> None:
    """Measure each case with each number of clients, on one node."""
    about = __doc__.splitlines()[0]
    parser = argparse.ArgumentParser(prog="python -m bench waiting_clients", description=about)
    parser.add_argument("--case", choices=CASES, action="append", help="only this case")
    parser.add_argument("--clients", type=int, action="append", help="only so many clients")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    counts = arguments.clients or COUNTS
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    extra = {"client": f"connections_max = {max(counts) + 100}"}
    with (
        tempfile.TemporaryDirectory(prefix="rafter-bench-") as directory,
        running_cluster(Path(directory), 1, groups=1, extra=extra) as cluster,
    ):
        figures = [
            Figure(f"{name}_{count}_{phase}", 1e6 * seconds, "µs of CPU", "no growth")
            for name in arguments.case or CASES
            for count in counts
            for phase, seconds in measure(cluster[1], CASES[name], count)
        ]
    show(figures, as_json=arguments.json)


def measure(node: Node, case: Case, count: int) -> Iterator[tuple[str, float]]:
    """Yield each phase with its CPU seconds per client."""
    (pid,) = node.shard_pids()
    with RawClient(node.client_port, 60) as writer, ExitStack() as stack:
        writer.command(b"FLUSHALL")
        writer.command(b"XGROUP", b"CREATE", b"s", b"g", b"$", b"MKSTREAM")
        clients = [stack.enter_context(RawClient(node.client_port)) for _ in range(count)]
        connected = _cpu_seconds_when_idle(pid)
        for number, client in enumerate(clients):
            client.send(_inline(case.request, number))
        arrived = _cpu_seconds_when_idle(pid)
        yield "arrival", (arrived - connected) / count
        for number in range(1 if case.answers_all else WRITES):
            writer.send(_inline(case.write, number))
            reply = writer.reply()
            assert not reply.startswith(b"-"), reply
        written = _cpu_seconds_when_idle(pid)
        yield "write", (written - arrived) / (count if case.answers_all else WRITES)
    yield "departure", (_cpu_seconds_when_idle(pid) - written) / count


def _inline(command: str, number: int) -> bytes:
    return command.replace("#", str(number)).encode() + b"\r\n"


def _cpu_seconds_when_idle(pid: int) -> float:
    """Wait until a process's main thread is nearly idle, and return the time that it has run."""
    before = 0.0
    for _ in range(POLLS_MAX):
        seconds = int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9
        if seconds - before < POLL_SECONDS / 20:
            return seconds
        before = seconds
        time.sleep(POLL_SECONDS)
    raise TimeoutError("the shard is still busy after a minute")


if __name__ == "__main__":
    main()
