"""The CPU time of a connection that greets as ioredis does and then closes, on rafter and on Redis.

Clients that time out connect again, so this is what retries cost a saturated server. Connections
come one after the other, or in crowds. A ratio is the median of the rounds' ratios.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
from collections.abc import Callable
from functools import partial

from bench.figures import Figure, show
from bench.overload.servers import Server, running
from bench.transactions import cpu_time
from rafter_kv.compilation import describe
from tests.support.raw_client import RawClient, request

HANDSHAKE = [b"HELLO 3", b"CLIENT SETINFO LIB-NAME ioredis", b"CLIENT SETINFO LIB-VER 6.0.0"]
CROWD = 50


def greet(port: int, *, pipelines: list[list[bytes]], together: int) -> None:
    """Open CROWD connections, some at a time. Each sends the pipelines in turn, and closes."""
    for _ in range(CROWD // together):
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(RawClient(port)) for _ in range(together)]
            for lines in pipelines:
                data = b"".join(request(*line.split()) for line in lines)
                for client in clients:
                    client.send(data)
                for client in clients * len(lines):
                    client.reply()


def poll(port: int) -> None:
    """Send INFO CROWD times on one connection, as monitoring does."""
    with RawClient(port) as client:
        for _ in range(CROWD):
            client.command(b"INFO")


CASES: dict[str, tuple[Callable[[int], None], str]] = {
    "with INFO, in crowds": (
        partial(greet, pipelines=[HANDSHAKE, [b"INFO"]], together=CROWD),
        "≤ 3",
    ),
    "with INFO, in turn": (partial(greet, pipelines=[HANDSHAKE, [b"INFO"]], together=1), "≤ 3"),
    "without INFO, in turn": (partial(greet, pipelines=[HANDSHAKE], together=1), ""),
    "INFO on an open connection": (poll, ""),
}


def microseconds(server: Server, case: Callable[[int], None], repeats: int) -> float:
    """Return the CPU time of one connection, or of one poll."""
    before = cpu_time(server.pids)
    for _ in range(repeats):
        case(server.port)
    return (cpu_time(server.pids) - before) / (repeats * CROWD) * 1e6


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench greetings", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    figures = []
    with running("rafter") as rafter, running("Redis") as redis:
        for name, (case, goal) in CASES.items():
            times = [
                [microseconds(each, case, 10) for each in (rafter, redis)]
                for _ in range(options.rounds)
            ]
            ratio = statistics.median(own / other for own, other in times)
            figures.append(Figure(name, statistics.median(own for own, _ in times), "µs", ""))
            figures.append(Figure(f"{name} ÷ Redis", ratio, "", goal))
    if not options.json:
        print(f"{describe()}; Redis {redis.version}")
    show(figures, as_json=options.json)


if __name__ == "__main__":
    main()
