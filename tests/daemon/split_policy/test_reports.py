import msgspec
import pytest

from rafterd.split_policy.reports import Figures, Report, Use, thinned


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


def test_thinning_keeps_a_light_queue_beside_a_busy_cache() -> None:
    jobs = [Use(1, True, (1, slot)) for slot in range(2, 10)]
    assert {*jobs} < {*thinned([Use(1000, False, (1,))] * 200 + jobs, 20)}


def test_a_report_of_version_0_3_counts_all_cpu_time_as_group_work() -> None:
    sent = bytes.fromhex("9bcb3fe8000000000000cb3ff0000000000000909090c000c0c09090")
    figures = Figures({(1, 0): msgspec.msgpack.decode(sent, type=Report)}, {1: 1})
    assert figures.group_cpu((1, 0)) == 0.75
