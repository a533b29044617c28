import pytest

from rafter_kv.data.state.key_usage import KeyUsage, UsageRules
from tests.kv.data.slot_transfer.kit import Cache

IDLE, FREQUENCY = "OBJECT|IDLETIME IDLETIME k", "OBJECT|FREQ FREQ k"


@pytest.mark.parametrize("line", ["GET k", "TOUCH k", "INCR k", "SET k 2", "SET k 2 XX EX 9"])
def test_a_command_counts_as_one_use(line: str) -> None:
    cache = Cache("allkeys-lfu")
    cache.run("SET k 1")
    cache.rules.set_time(7000)
    assert cache.read("EXISTS k", "TYPE k", "TTL k", FREQUENCY, IDLE) == 7
    cache.run(line)
    assert (cache.read(IDLE), cache.read(FREQUENCY)) == (0, 6)


def test_the_counter_grows_logarithmically_and_decays_by_the_minute() -> None:
    cache = Cache("allkeys-lfu", log_factor=10)
    cache.run("SET k 1")
    frequency = cache.read(*["GET k"] * 1000, FREQUENCY)
    assert 14 <= frequency <= 24  # 18 in the table of redis.conf
    cache.rules.set_time(180_000)
    assert cache.read(FREQUENCY) == frequency - 3


def test_restore_sets_the_idle_time_or_the_frequency() -> None:
    cache = Cache("allkeys-lfu")
    restore = [b"RESTORE", b"k", b"0", cache.run("SET k 1", "DUMP k"), b"REPLACE"]
    cache.run([*restore, b"IDLETIME", b"1000"])
    assert cache.read(IDLE) == 1000
    cache.run([*restore, b"FREQ", b"99"])
    assert cache.read(FREQUENCY) == 99


def test_records_never_reach_the_replicated_state() -> None:
    cache = Cache("allkeys-lfu")
    cache.run("SET k 1", IDLE, FREQUENCY)
    cache.restart_follower()


@pytest.mark.parametrize("line", ["@1 DEL k", "FLUSHALL", "@1 PEXPIRE k 1"])
def test_a_record_uses_memory_until_its_key_is_removed(line: str) -> None:
    cache = Cache("allkeys-lru")
    cache.run("@1 SET k 1")
    assert cache.machine.used_bytes > cache.follower.used_bytes
    cache.run(line)
    cache.now_ms += 1
    cache.run("DBSIZE")
    assert cache.machine.used_bytes == 0


def test_a_key_that_is_used_as_tracking_begins_is_not_older_than_the_unused_ones() -> None:
    rules = UsageRules()
    rules.set_time(1000)
    usage = KeyUsage(rules, 1)
    usage.touch(1)
    assert usage.record_of(1) >= usage.record_of(2)
