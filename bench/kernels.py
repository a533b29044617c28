"""The CPU time of single operations on bitmaps, HyperLogLogs and new small collections.

They run in this process, without a server. With --against, the Python of another installation runs
them too, in turns, and the table shows its time divided by ours. Each time is the least of all
rounds. Compare a compiled build only with a compiled one.
"""

import argparse
import gc
import json
import random
import subprocess
import sys
import threading
import time

from rafter_core.slices import finish
from rafter_kv.compilation import describe
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import LongResult

ROWS = {
    # Commands, in which # is a new number each time; repetitions; the wanted gain over 0.5.0.
    "BITCOUNT of 100 KB": ("BITCOUNT a", 30, "≥ 5"),
    "BITOP XOR of 100 KB": ("BITOP XOR c a b", 20, "≥ 5"),
    "PFCOUNT of two dense values": ("PFCOUNT ha hb", 20, "≥ 2"),
    "PFMERGE of three dense values": ("PFMERGE hc ha hb", 20, "≥ 2"),
    "RPUSH of four to a new key": ("RPUSH path:# / /find /p/# /pay", 1500, "≥ 1.8"),
    "SADD of four to a new key": ("SADD tags:# 7 300 # 999999", 1500, "≥ 1.8"),
    "ZADD of four to a new key": ("ZADD poll:# 45 red 12 green # blue 0.5 none", 1500, "≥ 1.8"),
    "RPUSH and LPOP on an empty list": ("RPUSH queue #; LPOP queue", 500, ""),
}


def _seconds(keyspace: KeySpace, commands: list[list[bytes]]) -> float:
    began = time.thread_time()
    for command in commands:
        result = OPERATIONS[command[0]](keyspace, command, 1)
        if isinstance(result, LongResult):
            finish(result.whole_incrementally())
    return time.thread_time() - began


def _filled() -> KeySpace:
    keyspace, draw = Databases().first, random.Random(1)
    for name in (b"a", b"b", b"c"):
        keyspace.put(name, draw.randbytes(100_000))
        keyspace.put(b"h" + name, b"HYLL".ljust(16 + 12288, b"\0"))
        _seconds(keyspace, [[b"PFADD", b"h" + name, *[draw.randbytes(8) for _ in range(10_000)]]])
    _seconds(keyspace, [[b"BITCOUNT", b"a"]] * 20)
    for thread in threading.enumerate():
        if thread.name == "numpy-import":
            thread.join()
    return keyspace


def measure(rounds: int) -> dict[str, float]:
    """Return the microseconds of each row, in a steady state."""
    keyspace, found = _filled(), {}
    for name, (lines, count, _) in ROWS.items():
        times = []
        for first in range(0, (1 + rounds) * count, count):
            text = ";".join([lines.replace("#", str(at)) for at in range(first, first + count)])
            times.append(_seconds(keyspace, [line.split() for line in text.encode().split(b";")]))
        found[name] = 1e6 * min(times[1:]) / count
    return found


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench kernels", description=__doc__)
    parser.add_argument("--against", metavar="PYTHON", help="that of another installation")
    parser.add_argument("--rounds", type=int, default=5, help="in each process")
    parser.add_argument("--json", action="store_true", help="print only our times, as JSON")
    options = parser.parse_args()
    gc.set_threshold(2500, 1, 2**31 - 1)  # as in a shard
    if options.json:
        print(json.dumps({"build": describe(), **measure(options.rounds)}))
        return
    from bench.figures import Figure, show  # the other installation has no `bench`

    ours, theirs, figures = [], [], []
    for _ in range(3):
        ours.append(measure(options.rounds))
        if options.against:
            words = ["-P", __file__, "--json", f"--rounds={options.rounds}"]
            theirs.append(json.loads(subprocess.check_output([options.against, *words])))
    print(describe(), *[f"against {each['build']}" for each in theirs[:1]], file=sys.stderr)
    for name, (_, _, goal) in ROWS.items():
        least = min(each[name] for each in ours)
        figures.append(Figure(name, least, "µs", ""))
        if theirs:
            figures.append(Figure("  gain", min(t[name] for t in theirs) / least, "times", goal))
    show(figures, as_json=False)


if __name__ == "__main__":
    main()
