"""How long a transaction over two keys of a dict takes, compared with two `get` and one `set`.

Three nodes run in one process. The two alternate, so that their ratio holds on a busy machine too.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import tempfile
import time
from pathlib import Path

from bench.handover import NODES, TIMEOUT, three_nodes
from bench.pages import machine, markdown
from rafterd.objects import Dict, Put, Transaction

BATCH = 1000


async def transfer(tx: Transaction[int]) -> None:
    """Move one unit."""
    tx.set("a", (await tx.get("a") or 0) - 1)
    tx.set("b", (await tx.get("b") or 0) + 1)


async def measure(values: Dict[int]) -> tuple[float, float]:
    """Return the milliseconds of a transfer, and of three plain calls."""
    began = time.perf_counter()
    await values.transact(transfer)
    between = time.perf_counter()
    await values.set("c", (await values.get("a") or 0) + (await values.get("b") or 0))
    return 1000 * (between - began), 1000 * (time.perf_counter() - between)


async def run(directory: Path, keys: int, rounds: int) -> str:
    """Return a table for an empty dict and a full one."""
    async with three_nodes(directory) as nodes:
        groups = await asyncio.gather(*(node.create_group(1, Dict.machine) for node in nodes))
        await groups[0].transfer(NODES[0], timeout=TIMEOUT)
        leader, follower, _ = (Dict(each, int, timeout=TIMEOUT) for each in groups)
        rows = []
        for size in 0, keys:
            for first in range(0, size, BATCH):
                await leader.commit([], [Put(f"k{n:09}", n) for n in range(first, first + BATCH)])
            for name, values in ("leader", leader), ("follower", follower):
                results = [await measure(values) for _ in range(rounds)]
                own, plain = map(statistics.median, zip(*results, strict=True))
                figures = (f"{each:.2f}" for each in (own, plain, own / plain))
                rows.append((f"{size:,} keys, at a {name}", *figures))
    columns = "", "transfer, ms", "three calls, ms", "ratio"
    return markdown(columns, rows, f"Medians of {rounds} rounds. {machine()}.")


def main() -> None:
    """Measure, and print a table."""
    parser = argparse.ArgumentParser(prog="python -m bench dict_transfer", description=__doc__)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=100)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        table = asyncio.run(run(Path(directory), options.keys, options.rounds))
    print(table)


if __name__ == "__main__":
    main()
