"""Defragmentation moves the data in memory, and no client or replica can tell."""

import gc
import tracemalloc
from collections.abc import Sized
from itertools import islice
from random import Random

import pytest

from rafter_core.slices import freeing
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.results import is_error
from tests.kv.data.commands.stream_kit import Group
from tests.kv.data.machine.kit import Log, image, read, restored, write

# By type: commands that add a member, remove one, and read all. @ is a number, and # a member.
TYPES = {
    "string": (b"SET k@ # PX 9@", b"DEL k@", b"DBSIZE"),
    "json": (b'JSON.SET k@ $ "####"', b"DEL k@", b"JSON.GET k1"),
    "list": (b"RPUSH k #", b"LPOP k", b"LRANGE k 0 99"),
    "set": (b"SADD k #", b"SPOP k", b"SSCAN k 0"),
    "hash": (b"HSET k f@ #", b"HDEL k f@", b"HSCAN k 0"),
    "ttl hash": (b"HSETEX k PX 9@ FIELDS 1 f@ #", b"HDEL k f@", b"HSCAN k 0"),
    "zset": (b"ZADD k @ #", b"ZPOPMAX k", b"ZRANGE k 0 99"),
    "stream": (b"XADD k * f #", b"XREADGROUP GROUP g c@ COUNT 1 STREAMS k >", b"XPENDING k g"),
}
CONSUMING = (
    "XADD s IDMP producer{few} request{n} * f v",
    "XREADGROUP GROUP group consumer{few} COUNT 1 CLAIM 9000 STREAMS s >",
    "XNACK s group FAIL IDS 1 5000-{n}",
    "XACKDEL s group IDS 1 5000-{n}",
    "XCLAIM s group consumer{few} 0 5000-{n}",
    "XGROUP DELCONSUMER s group consumer{few}",
    "XTRIM s MAXLEN {n}",
    "XCFGSET s IDMP-MAXSIZE {n}",
    "XGROUP DESTROY s group",
)


def line(template: bytes, number: int, size_bytes: int) -> bytes:
    member = (b"%d" % number).ljust(size_bytes, b".")
    return template.replace(b"@", b"%d" % number).replace(b"#", member)


def filled(kind: str, count: int, size_bytes: int) -> tuple[KeyValueMachine, Log]:
    machine, log = KeyValueMachine(), Log()
    write(machine, log, 1, *[line(TYPES[kind][0], number, size_bytes) for number in range(count)])
    write(machine, log, 1, b"XGROUP|CREATE CREATE k g 0", b"PEXPIRE k 90000")
    while machine.rest(0):
        pass
    return machine, log


def stored_strings(machine: KeyValueMachine) -> dict[int, bytes]:
    """Return the objects that hold members, by their addresses."""
    table = machine._databases.first.table
    found, waiting = {}, [table.objects, table.pages.buckets]
    while waiting:
        each = waiting.pop()
        if isinstance(each, bytes) and b"....." in each:
            found[id(each)] = each
        elif not isinstance(each, type):
            waiting += gc.get_referents(each)
    return found


@pytest.mark.parametrize("count", [60, pytest.param(1500, marks=pytest.mark.slow)])
@pytest.mark.parametrize("kind", TYPES)
def test_every_member_moves_and_none_is_stored_twice(kind: str, count: int) -> None:
    machine, _ = filled(kind, count, 400)
    digest, before = machine.hash(), stored_strings(machine)
    assert not any(machine.defragmenting())
    after = stored_strings(machine)
    assert not before.keys() & after.keys()
    assert 0 < len(after) <= len(before)
    assert machine.hash() == digest


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size_bytes"), [(5, 3000), (300, 8), (1300, 30), (1300, 300)])
@pytest.mark.parametrize("kind", TYPES)
def test_a_replica_that_defragments_between_writes_stays_equal(
    kind: str, count: int, size_bytes: int
) -> None:
    (machine, log), draw = filled(kind, count, size_bytes), Random(1)
    other, other_log = filled(kind, count, size_bytes)
    for _ in islice(machine.defragmenting(), 500):
        changes = [line(each, draw.randrange(2 * count), size_bytes) for each in TYPES[kind][:2]]
        assert write(machine, log, 2, *changes) == write(other, other_log, 2, *changes)
    for now_ms in (2, 950, 100_000):
        lines = TYPES[kind][2], b"PTTL k"
        assert write(machine, log, now_ms, b"SET a 1", *lines) == write(
            other, other_log, now_ms, b"SET a 1", *lines
        )
        assert restored(machine).hash() == other.hash()


def consumed_stream() -> Group:
    """Return a stream that is too large to be rebuilt, with all that a stream can have."""
    group = Group()
    group.now_ms = 5000
    group("XGROUP CREATE s group 0 MKSTREAM")
    for number in range(300):
        for each in CONSUMING[:2]:
            assert not is_error(group(each.format(n=number, few=number % 7)))
    assert group("XNACK s group FAIL IDS 1 5000-1") == 1
    return group


def stream_parts(group: Group) -> dict[int, object]:
    """Return the containers, names and IDs of the stream, by their addresses."""
    found: dict[int, object] = {}
    waiting: list[object] = [group.machine._databases.first.table.get_object(b"s")]
    while waiting:
        each = waiting.pop()
        is_small = each is None or (isinstance(each, int) and each < 1 << 64)
        is_shared = isinstance(each, type) or each in (b"", [b"f", b""])
        if not (is_small or is_shared or id(each) in found):
            found[id(each)] = each
            waiting += gc.get_referents(each)
    return found


def test_groups_and_producers_of_a_large_stream_move_and_nothing_is_stored_twice() -> None:
    group = consumed_stream()
    digest, before = group.digest(), stream_parts(group)
    assert not any(group.machine.defragmenting())
    after = stream_parts(group)
    assert [after[address] for address in before.keys() & after.keys()] == []
    assert len(after) < 1.02 * len(before)
    assert group.digest() == digest


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_stream_that_is_consumed_while_it_moves_stays_equal(seed: int) -> None:
    group, other, draw = consumed_stream(), consumed_stream(), Random(seed)
    for _ in group.machine.defragmenting():
        (template,) = draw.choices(CONSUMING, [40, 40, 40, 40, 40, 1, 1, 0.2, 0.2])
        command = template.format(n=draw.randrange(400), few=draw.randrange(7))
        assert group(command) == other(command)
    assert image(group.machine) == image(other.machine)
    assert group.machine.used_bytes == other.machine.used_bytes


@pytest.mark.parametrize(
    ("command", "count"),
    [
        ("XADD @ * " + " ".join(f"field{number} 1" for number in range(40)), 300),
        pytest.param(
            "XADD @ * " + " ".join(f"@field{number} 1" for number in range(40)),
            3000,
            marks=pytest.mark.slow,
        ),
        pytest.param("HSETEX @ EX 9000 FIELDS 1 f@ v", 40_000, marks=pytest.mark.long),
    ],
    ids=["common names", "own names", "field with a TTL"],
)
def test_small_values_take_little_more_than_their_estimate(command: str, count: int) -> None:
    group = Group()
    tracemalloc.start()
    try:
        for key in range(count):
            group(command.replace("@", str(key)))
            group.machine.rest(0)
        assert tracemalloc.get_traced_memory()[0] < 1.2 * group.machine.used_bytes
    finally:
        tracemalloc.stop()


def test_it_waits_for_a_snapshot_which_would_keep_the_old_copies() -> None:
    machine, _ = filled("list", 60, 400)
    work, frozen = machine.defragmenting(), machine.prepare_snapshot()
    assert all(next(work) for _ in range(5))
    b"".join(machine.save_snapshot(frozen))
    assert not any(work)


@pytest.mark.parametrize("removal", [b"FLUSHALL", b"DEL k", b"SWAPDB 0 1"])
def test_a_key_that_is_removed_while_it_moves_stays_away(removal: bytes) -> None:
    machine, log = filled("list", 200, 400)
    work = machine.defragmenting()
    next(work)
    write(machine, log, 2, removal)
    assert not any(work)
    assert read(machine, 2, b"EXISTS k") == [0]


@pytest.mark.slow
@pytest.mark.parametrize("removal", [b"FLUSHALL", b"DEL k", None])
def test_data_that_is_removed_while_it_moves_is_freed_in_parts(removal: bytes | None) -> None:
    parts: list[Sized] = []
    tracemalloc.start()
    try:
        machine, log = filled("list", 2000, 2000)
        machine.free_with(parts.extend)
        work = machine.defragmenting()
        next(work)
        if removal:
            write(machine, log, 2, removal)
        else:
            machine.recover_from_snapshot([image(KeyValueMachine())])
        sum(freeing(parts))
        assert not any(work)
        assert tracemalloc.get_traced_memory()[0] > 2000 * 2000
        sum(freeing(parts))
        assert tracemalloc.get_traced_memory()[0] < 1 << 20
    finally:
        tracemalloc.stop()


def test_an_empty_group_takes_a_step_so_that_many_make_no_long_pause() -> None:
    assert [*KeyValueMachine().defragmenting()] == [False]


@pytest.mark.slow
@pytest.mark.parametrize("kind", TYPES)
def test_long_members_take_little_more_than_their_estimate(kind: str) -> None:
    tracemalloc.start()
    try:
        machine, _ = filled(kind, 200, 8000)
        assert tracemalloc.get_traced_memory()[0] < 1.2 * machine.used_bytes
    finally:
        tracemalloc.stop()
