"""Compare rafterd with redis-server: `make diff-redis`.

    python -m tests.differential [--commands 200000] [--seed N] [--processes N]

Each difference is shown with the commands that lead to it. The exit code is 1 if there is one.
"""

import argparse
import multiprocessing
import os
import random
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from tests.cluster import kit
from tests.differential.run import Piece, pieces, run, run_writes
from tests.differential.servers import Difference, running_servers
from tests.support.redis_server import MISSING, MISSING_REASON


def main(arguments: list[str] | None = None) -> int:
    """Run the program; return its exit code."""
    parser = argparse.ArgumentParser(prog="differential", description="Compare with redis-server.")
    parser.add_argument("--commands", type=int, default=200_000, help="how many, or a few more")
    parser.add_argument("--seed", type=int, default=None, help="draw the lists of this seed")
    parser.add_argument(
        "--processes", type=int, default=os.cpu_count() or 1, help="how many compare side by side"
    )
    parser.add_argument("--nodes", type=int, default=1, help="how many rafterd has")
    parser.add_argument("--groups", type=int, default=1, help="how many the keys lie in")
    parser.add_argument(
        "--moving-connections", action="store_true", help="keep them moving between two shards"
    )
    options = parser.parse_args(arguments)
    if options.moving_connections:
        kit.MODULE = kit.RESTLESS_MODULE
    if MISSING:
        parser.error(MISSING_REASON)
    seed = random.randrange(1 << 32) if options.seed is None else options.seed
    _write(f"seed {seed}\n")
    parts = pieces(options.commands, seed)
    processes = min(options.processes, len(parts))
    shares = [parts[first::processes] for first in range(processes)]
    context = multiprocessing.get_context("fork")
    with ProcessPoolExecutor(processes, context) as pool:
        size = options.nodes, options.groups, 1 + options.moving_connections
        done = [*pool.map(_run_share, shares, [size] * processes)]
    total = sum(count for count, _ in done)
    kinds = {difference.kind for _, found in done for difference in found}
    _write(f"{total} commands, {len(kinds)} differences\n")
    return 1 if kinds else 0


def _run_share(share: Sequence[Piece], size: tuple[int, int, int]) -> tuple[int, list[Difference]]:
    """Run some pieces with servers of their own."""
    with (
        tempfile.TemporaryDirectory() as directory,
        running_servers(Path(directory), *size) as servers,
    ):
        count, found = run(servers, share, _write)
        return count, found + run_writes(servers, _write)


def _write(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
