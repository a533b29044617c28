"""What a change feed costs pipelined writes, and how soon it delivers. Three nodes.

The feed matches all writes. Its columns are shares of the rate without a feed. Delivery is the time
from sending a SET to an idle cluster until XREAD returns its entry.
"""

import argparse
import statistics
import time
from typing import Any

import redis

from bench.compare.members import directory_of
from bench.compare.rafter_members import Settings, running_rafter
from bench.pages import machine, markdown
from bench.several_groups import CLIENTS, LOADS, rate

ROUNDS = 5


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench feeds", description=__doc__)
    parser.add_argument("--seconds", type=float, default=2.0, help="time of a run (2)")
    options = parser.parse_args()
    rows = [_measure(groups, options.seconds) for groups in (1, 4)]
    head = "groups", "SET per second", "with a feed", "with VALUES", "delivery p50 ms", "p99 ms"
    note = (
        f"{CLIENTS} clients with pipelines of 16; medians of {ROUNDS} alternating runs. Nodes and "
        f"clients share {machine()}."
    )
    print(markdown(head, rows, note))


def _measure(groups: int, seconds: float) -> list[str]:
    settings = Settings(("node.shards=1", f"cluster.groups={groups}"))
    with directory_of("rafter") as directory, running_rafter(directory, settings) as members:
        ports = [node.client_port for node in members.cluster]
        call: Any = redis.Redis(port=ports[0]).execute_command

        def run(options: str) -> float:
            call("RAFTER.FEED DROP feed")
            if options:
                call(f"RAFTER.FEED CREATE feed {options}")
            return 16 * rate(ports, LOADS["pipeline of 16 SET"], seconds)

        runs = [[*map(run, ("", "MATCH *", "VALUES"))] for _ in range(ROUNDS)]
        time.sleep(2)
        delays = []
        for number in range(200):
            call("DEL feed")
            began = time.monotonic()
            call("SET", number, 1)
            assert call("XREAD BLOCK 4000 STREAMS feed 0")
            delays.append(1000 * (time.monotonic() - began))
    ratios = [f"{statistics.median(each[at] / each[0] for each in runs):.2f}" for at in (1, 2)]
    plain, cuts = statistics.median(each[0] for each in runs), statistics.quantiles(delays, n=100)
    return [str(groups), f"{round(plain, -2):,.0f}", *ratios, f"{cuts[49]:.1f}", f"{cuts[98]:.1f}"]


if __name__ == "__main__":
    main()
