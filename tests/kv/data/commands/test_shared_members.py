"""Writes to large values whose members an image or a copy shares."""

import pytest

from rafter_kv.data.machine.machine import KeyValueMachine
from tests.kv.data.commands.large_values import NUMBERS, Replica, split


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    split("""
HSET h1 # x|HDEL h1 #|HINCRBY h1 # 1|SADD s1 new#|SREM s1 #|SPOP s1|SMOVE s1 other #|ZREM z1 #
ZADD z1 CH # #|ZINCRBY z1 5000 #|ZPOPMIN z1|ZREMRANGEBYRANK z1 9 9|GEOADD g1 1 2 #
"""),
)
def test_a_batch_changes_no_copy_of_its_value(line: str) -> None:
    key = line.split()[1].encode()
    commands = [tuple(line.replace("#", str(at * 97)).encode().split()) for at in range(100)]
    shared, plain = Replica(line), Replica(line)
    _, before = shared.run((b"COPY", key, b"to"), (b"DUMP", key))
    plain.run((b"EXISTS", key))
    assert shared.run(*commands) == plain.run(*commands)
    assert not plain.slices
    dumps = shared.run((b"DUMP", key), (b"DUMP", b"to"))
    assert dumps == [*plain.run((b"DUMP", key)), before]


def test_a_command_of_many_members_yields_sooner_while_a_snapshot_shares_its_value() -> None:
    replica, restored = Replica("large"), KeyValueMachine()
    digest, prepared = replica.machine.hash(), replica.machine.prepare_snapshot()
    assert replica.run((b"SREM", b"large", *NUMBERS[:400])) == [400]
    assert replica.slices
    assert replica.run((b"SREM", b"large", *NUMBERS[400:800])) == [400]
    assert not replica.slices
    restored.recover_from_snapshot(replica.machine.save_snapshot(prepared))
    assert restored.hash() == digest


@pytest.mark.slow
@pytest.mark.parametrize(("count", "is_long"), [(3, False), (100, True)])
def test_a_short_script_that_touches_many_shared_buckets_continues_in_slices(
    count: int, is_long: bool
) -> None:
    source = b"""local sum = 0
    for n = 1, ARGV[1] do sum = sum + redis.call('SADD', KEYS[1], 'new' .. n) end
    return sum"""
    script = (b"EVAL", source, b"1", b"large", b"%d" % count)
    shared, plain = Replica("large"), Replica("large")
    shared.machine.prepare_snapshot()
    assert shared.run(script) == plain.run(script) == [count]
    assert bool(shared.slices) is is_long
    assert not plain.slices
    assert shared.run((b"DUMP", b"large")) == plain.run((b"DUMP", b"large"))
