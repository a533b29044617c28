"""How long Sentinel clients pause when their master fails.

Three nodes with default timing and passwords serve all programs at once. Each round has a new
cluster. The failing node is also the first sentinel that the clients ask. A figure is the longest
pause of a program in any round. `--redis` measures three Redis servers and three Redis
Sentinels with `down-after-milliseconds 1000` instead.

Clients have timeouts of 1 s. With Redis, ioredis sometimes stops reconnecting after SIGKILL, which
fails the benchmark.
"""

import argparse
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import redis

from bench.compare.members import directory_of
from bench.figures import Figure, show
from rafter_kv.compilation import describe
from tests.cluster.kit import HOST
from tests.programs.failover import (
    CLIENT_LOGIN,
    SENTINEL_LOGIN,
    TIMEOUT_SECONDS,
    missing_programs,
    outages,
    running_drill,
    running_programs,
)
from tests.support.ports import free_ports
from tests.support.waiting import wait_for


def fail_rafter(groups: int, directory: Path, fault: signal.Signals) -> dict[str, float]:
    """Return the pause of each program in one round."""
    with running_drill(directory, groups) as drill:
        return drill.fail(drill.master(), fault)


def fail_redis(directory: Path, fault: signal.Signals) -> dict[str, float]:
    """Return the pause of each program when the Redis master and the first sentinel fail."""
    first = free_ports(6)
    sentinels = [*range(first + 3, first + 6)]
    data = f"requirepass {CLIENT_LOGIN}\nmasterauth {CLIENT_LOGIN}\nrepl-diskless-sync-delay 0"
    replica = f"{data}\nreplicaof {HOST} {first}"
    sentinel = (
        f"requirepass {SENTINEL_LOGIN}\nsentinel monitor mymaster {HOST} {first} 2\n"
        f"sentinel auth-pass mymaster {CLIENT_LOGIN}\nsentinel failover-timeout mymaster 5000\n"
        "sentinel down-after-milliseconds mymaster 1000"
    )
    with ExitStack() as stack:
        servers = {}
        for port, text in enumerate([data, replica, replica, *[sentinel] * 3], first):
            path = directory / str(port) / "redis.conf"
            path.parent.mkdir()
            path.write_text(f"bind {HOST}\nport {port}\nlogfile log\n{text}\n")
            command = ["redis-server", path.name, *(["--sentinel"] if port in sentinels else [])]
            servers[port] = stack.enter_context(subprocess.Popen(command, cwd=path.parent))
            stack.callback(servers[port].kill)
        wait_for(lambda: all(map(_knows_all, sentinels)), "the sentinels know all servers")
        programs = stack.enter_context(running_programs(directory, sentinels))
        for port in (first, sentinels[0]):
            servers[port].send_signal(fault)
        return outages(programs)


def _knows_all(port: int) -> bool:
    with (
        suppress(redis.ConnectionError),
        redis.Redis(HOST, port, password=SENTINEL_LOGIN) as client,
    ):
        state = client.sentinel_masters()["mymaster"]
        return bool(state["num-slaves"] == state["num-other-sentinels"] == 2)
    return False


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, choices=range(1, 21), default=3, metavar="1..20")
    parser.add_argument("--groups", type=int, default=1)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--redis", action="store_true")
    options = parser.parse_args()
    fail = fail_redis if options.redis else partial(fail_rafter, options.groups)
    if missing := missing_programs():
        sys.exit(f"not installed: {', '.join(missing)}")
    print(describe(), file=sys.stderr)
    figures = []
    goal = f"3 + client timeouts of {TIMEOUT_SECONDS:g}"
    for fault in (signal.SIGKILL, signal.SIGSTOP):
        rounds = []
        for _ in range(options.rounds):
            with directory_of("rafter") as path:
                rounds.append(fail(path, fault))
        figures += [
            Figure(f"{fault.name}, {name}", max(each[name] for each in rounds), "s", goal)
            for name in rounds[0]
        ]
    show(figures, as_json=options.json)


if __name__ == "__main__":
    main()
