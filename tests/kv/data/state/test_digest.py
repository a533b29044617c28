"""The digest depends on the content of a state, and not on its history."""

from contextlib import closing

import pytest

from rafter_core.slices import finish
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.digest import StateDigest
from rafter_kv.data.state.table.hashing import BUCKET_COUNT, bucket_of
from tests.kv.data.slot_transfer.kit import Group

CONTENT = (
    "SET a 1", "HSET h f 1 g 2", "RPUSH l x y", "SADD s x y", "ZADD z 1 x 2 y", "XADD t 1-1 f v",
    "XGROUP|CREATE CREATE t g 0", "SETRANGE long 3000000 x", "@3 SET a 1",
    "SADD many " + " ".join(map(str, range(3000))),
)  # fmt: skip
CHANGES = (
    "SET a 2", "DEL a", "RENAME a b", "PEXPIRE a 5000", "MOVE h 1", "SWAPDB 0 3", "HSET h f 2 g 1",
    "LMOVE l l LEFT RIGHT", "SREM s x", "ZADD z 3 y", "XDEL t 1-1",
    "XGROUP|SETID SETID t g 1-1", "FLUSHALL",
    "XGROUP|CREATECONSUMER CREATECONSUMER t g c", "SETRANGE long 70 y", "SREM many 2999",
)  # fmt: skip


def group_with(*commands: str) -> Group:
    group = Group()
    group.run(*commands)
    return group


def frozen(machine: KeyValueMachine, first: int = 0, end: int = BUCKET_COUNT) -> StateDigest:
    return StateDigest(machine.databases, machine.timestamp_ms, first, end)


def value(digest: StateDigest) -> int:
    with closing(digest):
        return finish(digest.compute())


@pytest.mark.slow
@pytest.mark.parametrize("change", CHANGES)
def test_a_change_alters_later_digests_and_not_one_in_progress(change: str) -> None:
    group = group_with(*CONTENT)
    before, running = value(frozen(group.follower)), frozen(group.machine)
    group.run(change)
    assert value(running) == before != value(frozen(group.machine))


def test_snapshots_and_packing_leave_the_digest_alone() -> None:
    group = group_with(*CONTENT)
    group.restart_follower()
    assert value(frozen(group.machine)) == value(frozen(group.follower))


def test_order_encoding_and_empty_databases_do_not_count() -> None:
    long = "m" * 100
    one = group_with("SADD s x y", "HSET h f 1 g 2", "ZADD z -0 x")
    other = group_with(
        "HSET h g 2 f 1", "SADD s y x", f"ZADD z 1 {long} -0 x", f"ZREM z {long}", "@2 DEL a"
    )
    assert value(frozen(one.machine)) == value(frozen(other.machine))


def test_a_part_covers_only_its_buckets() -> None:
    machines, at = [group_with(f"SET a {each}").machine for each in "12"], bucket_of(b"a")
    parts = (0, at), (at, at + 1), (at + 1, BUCKET_COUNT)
    assert [len({value(frozen(each, *part)) for each in machines}) for part in parts] == [1, 2, 1]


def test_a_snapshot_and_a_digest_keep_their_own_moments() -> None:
    group, restored = group_with(*CONTENT), KeyValueMachine()
    first, prepared = group.machine.hash(), group.machine.prepare_snapshot()
    group.run("SADD many x", "SET a 5")
    second, running = value(frozen(group.follower)), frozen(group.machine)
    group.run("SADD many y", "SET a 6")
    restored.recover_from_snapshot(group.machine.save_snapshot(prepared))
    group.run(*CHANGES)
    assert (restored.hash(), value(running)) == (first, second)


def test_a_replaced_state_has_no_digest() -> None:
    group = group_with(*CONTENT)
    running, other = frozen(group.machine), group.follower
    group.machine.recover_from_snapshot(other.save_snapshot(other.prepare_snapshot()))
    with pytest.raises(RuntimeError):
        value(running)
