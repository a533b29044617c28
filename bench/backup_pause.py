"""How long the start of a backup pauses all groups, by their number.

It times the transaction with which a backup has every group keep a snapshot. The cluster is empty,
and has three nodes of one shard.
"""

import argparse
import statistics
import time

from bench.compare.members import directory_of
from bench.pages import machine, markdown
from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint
from rafter_kv.tools.backup.backup_source import BackupSource
from tests.cluster.kit import HOST, running_cluster


class _TimedSource(BackupSource):
    pause_seconds: float

    def _keep_snapshots(self) -> tuple[int, int]:
        began = time.perf_counter()
        kept = super()._keep_snapshots()
        self.pause_seconds = time.perf_counter() - began
        return kept


def pause_ms(groups: int, rounds: int) -> float:
    """Start a cluster, and return the median of several backups."""
    pauses = []
    with (
        directory_of("backup-pause") as directory,
        running_cluster(directory, 3, shards=1, groups=groups) as cluster,
        Client([Endpoint(HOST, cluster[1].client_port)]) as client,
    ):
        for _ in range(rounds):
            with _TimedSource(client) as source:
                source.prepare()
                pauses.append(source.pause_seconds)
    return 1000 * statistics.median(pauses)


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench backup_pause", description=__doc__)
    parser.add_argument("--groups", nargs="+", type=int, default=[8, 64, 256])
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    rows = [(f"{each}", f"{pause_ms(each, options.rounds):,.0f}") for each in options.groups]
    note = f"Medians of {options.rounds} backups. Three nodes share {machine()}."
    print(markdown(("groups", "pause, ms"), rows, note))


if __name__ == "__main__":
    main()
