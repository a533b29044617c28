"""Damage in files that nobody reads."""

import pytest

from rafter_storage.record import PREFIX_BYTES
from rafterd.counters import Counter
from tests.daemon.integrity.kit import Trio, running


def damage_log(trio: Trio, node: int) -> None:
    store = trio.services(node).host.store
    slot = store._state(1).index.slot(0)
    path = store._reader.path(slot.sequence)
    trio.cluster.nodes[node].disk.files.flip_bit(path, slot.offset + PREFIX_BYTES, 0)


@pytest.mark.slow
def test_a_replica_with_a_damaged_log_is_rebuilt() -> None:
    with running() as trio:
        damage_log(trio, 3)
        assert trio.check() == ("rebuilding", 3)
        trio.pass_time(20)
        assert (trio.check(), len(trio.roles())) == (("ok", 0), 3)


def test_two_damaged_logs_do_not_stop_a_group_that_serves() -> None:
    with running() as trio:
        damage_log(trio, 1)
        damage_log(trio, 3)
        assert (trio.check(), len(trio.roles())) == (("alarm", 0), 3)


@pytest.mark.slow
def test_a_damaged_snapshot_is_replaced_from_memory() -> None:
    with running() as trio:
        host, node = trio.services(1).host, trio.cluster.nodes[1]
        node.shards[0].loop.call_soon(host.snapshots.request, 1)
        trio.pass_time(1)
        node.disk.files.flip_bit(host.snapshot_store.snapshots(1)[0].path / "image", 20, 0)
        assert trio.check() == ("ok", 0)
        assert trio.counts(Counter.CHECKSUM_FAILURES_TOTAL) == [1, 0, 0]
        trio.pass_time(12)
        store = host.snapshot_store
        assert [store.verify(info) for info in store.snapshots(1)] == [[]]
