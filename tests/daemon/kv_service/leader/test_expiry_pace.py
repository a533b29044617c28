"""Removal of expired data keeps up with the writes, and comes before refusals."""

import pytest

from rafter_core.sessions.batch import unpack_payload
from rafter_kv.results import OK, OUT_OF_MEMORY
from rafterd.kv_service.leader.expiry_pace import REMOVALS_MIN
from tests.daemon.service_bench import Bench

WRITES = 1000


def keys(turn):
    return [f"SET {turn}:{at} v PX 10" for at in range(WRITES)]


def fields(turn):
    names = [f"{turn}:{at}" for at in range(2 * WRITES)]
    return [f"HSETEX h PX 10 FIELDS {len(names)} {' v '.join(names)} v", "HSET h kept v"]


def write_without_pause(bench, load, turns):
    """Keep a write queued at all times, so that no empty entry is proposed."""
    sizes = []
    bench.submit("write", *load(0))
    for turn in range(1, turns):
        bench.turn()
        bench.now_seconds += 0.01
        bench.submit("write", *load(turn))
        bench.acknowledge()
        sizes.append(bench.machine.used_bytes)
    return sizes


def with_backlog(count):
    bench = Bench().lead()
    bench.write(*[f"SET {at} v PX 10" for at in range(count)])
    bench.now_seconds += 1
    bench.write("SET first v")
    assert bench.machine.has_expired_data
    return bench


def quotas(bench):
    entries = bench.storage.entries(2, bench.storage.last_index() + 1, 1 << 40)
    return [unpack_payload(entry.payload).removals for entry in entries]


@pytest.mark.slow
@pytest.mark.parametrize("load", [keys, fields])
def test_expired_data_does_not_pile_up_under_uninterrupted_writes(load):
    sizes = write_without_pause(Bench().lead(), load, 20)
    assert max(sizes[10:]) < 4 * sizes[0]


@pytest.mark.slow
def test_keys_that_expire_together_do_not_delay_a_light_load():
    bench = with_backlog(12 * REMOVALS_MIN)
    for turn in range(12):
        bench.write(f"SET new:{turn} v")
    assert set(quotas(bench)) == {REMOVALS_MIN}
    assert not bench.machine.has_expired_data


def test_a_full_group_removes_its_expired_data_before_it_refuses_writes():
    bench = with_backlog(8 * REMOVALS_MIN)
    bench.service.admission.may_grow = False
    for expected in (OK, OUT_OF_MEMORY):
        bench.submit("write", "SET second v")
        bench.turn()
        bench.acknowledge()
        assert bench.taken()[0][2] == [expected]
        assert bench.machine.key_count == 2
