"""What many shards cost: descriptors, disk, memory, peer connections and CPU beside tracking.

The nodes are empty and have one group. Ticks are long, so that 64 shards fit a small machine.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from pathlib import Path

from bench import footprint_links
from bench.figures import Figure, show
from tests.cluster.large_machine import Footprint, Machine, running_on

FEW, MANY = 2, 64
"""The first two shards have the system group and the data group."""
OPEN_FILES = 1024
SETTLE_SECONDS = 8.0
MIB = 1 << 20


def main() -> None:
    """Measure single nodes, and then the links."""
    about = __doc__.splitlines()[0]
    parser = argparse.ArgumentParser(prog="python -m bench footprint", description=about)
    parser.add_argument("--no-links", action="store_true", help="only descriptors, disk and memory")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    few, half, many = map(measure, (FEW, MANY // 2, MANY))
    disk_mib = (many.disk_bytes - few.disk_bytes) / (MANY - FEW) / MIB
    memory_mib = (many.memory_bytes - few.memory_bytes) / (MANY - FEW) / MIB
    figures = [
        Figure(f"descriptors_{MANY // 2}_shards", half.descriptors, "per process", "linear"),
        Figure(f"descriptors_{MANY}_shards", many.descriptors, "per process", f"<= {OPEN_FILES}"),
        Figure("disk_of_shard_without_group", disk_mib, "MiB", "<= 1"),
        Figure("memory_of_shard_without_group", memory_mib, "MiB PSS", "<= 15"),
        Figure(f"memory_{FEW}_shards", few.memory_bytes / MIB, "MiB PSS", "for comparison"),
    ]
    if not arguments.no_links:
        figures += footprint_links.figures()
    show(figures, as_json=arguments.json)


def measure(shards: int) -> Footprint:
    """Measure an idle node. It runs under OPEN_FILES, so that a peak at its start would fail it."""
    machine = Machine(cores=shards, memory_mib=1024 * shards, open_files=OPEN_FILES)
    with (
        tempfile.TemporaryDirectory(prefix="rafter-bench-") as directory,
        running_on(machine, Path(directory), f"node.shards={shards}") as node,
    ):
        time.sleep(SETTLE_SECONDS)
        return node.footprint()


if __name__ == "__main__":
    main()
