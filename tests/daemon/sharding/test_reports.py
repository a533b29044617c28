"""What a round of reports says."""

import pytest

from rafterd.sharding.reports import Figures, Report, Use, thinned


def test_nodes_of_one_machine_share_its_memory_and_disk() -> None:
    reports = {
        (node, 0): Report(
            machine=machine, machine_memory_bytes=80, disk_bytes=600, below_maxmemory_bytes=50
        )
        for node, machine in {1: 7, 2: 7, 3: 8}.items()
    }
    figures = Figures(reports, {1: 1, 2: 1, 3: 2})
    assert figures.rooms == {1: (40, 300), 2: (40, 300), 3: (50, 600)}
    assert figures.shards == {1: 1, 2: 1}


def test_thinning_keeps_the_shares_of_a_periodic_load() -> None:
    kept = thinned([Use(3, False, (1,)), Use(1, True, (2, 3))] * 500, 20)
    assert len(kept) == 20
    assert sum(use.load for use in kept) == pytest.approx(2000)
    assert sum(use.load for use in kept if use.is_write) == pytest.approx(500)
