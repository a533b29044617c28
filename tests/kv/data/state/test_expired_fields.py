import random
from typing import Any

import pytest

from rafter_core.slices import finish
from rafter_kv.data.state.digest import StateDigest
from rafter_kv.data.state.event_sink import EventSink
from rafter_kv.data.state.expired_fields import FIELDS_PER_ENTRY_MAX
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from tests.kv.data.slot_transfer.kit import Group, Move
from tests.kv.data.state.kit import stored_values


def setting(key: str, count: int, life_ms: int) -> str:
    return f"HSETEX {key} PX {life_ms} FIELDS {count} " + " ".join(f"f{n} 1" for n in range(count))


def test_entries_remove_expired_fields_incrementally_on_all_replicas_alike() -> None:
    group = Group()
    group.run(setting("h", 300, 10), "HSET h stays 1", setting("gone", 3, 20))
    assert group.follower.next_deadline_ms == group.now_ms + 10
    group.now_ms += 20
    group.restart_follower()
    assert group.run("HLEN h") == 1
    keyspace = group.machine.databases.first
    assert len(stored_values(keyspace)[b"h"]) == 301 - FIELDS_PER_ENTRY_MAX
    for _ in range(2):
        group.run("DBSIZE")
        group.restart_follower()
    assert (
        len(stored_values(keyspace)[b"h"]),
        group.run("DBSIZE"),
        group.machine.next_deadline_ms,
    ) == (1, 1, None)


def test_a_watched_hash_changes_when_a_field_is_due_even_before_its_removal() -> None:
    group = Group()
    group.run(setting("h", 1, 10), "HSET h stays 1")
    tokens: Any = group.machine.lookup(([[b"RAFTER.WATCH", b"h"]], group.now_ms))[0]
    assert group.machine.are_unchanged([b"0", b"h", *tokens], group.now_ms + 9)
    assert not group.machine.are_unchanged([b"0", b"h", *tokens], group.now_ms + 10)


def test_expiry_emits_the_events_of_redis() -> None:
    group = Group()
    group.run(setting("h", 2, 10), "HPEXPIRE h 20 FIELDS 1 f0")
    events: list[bytes] = []
    group.machine.databases.set_events(EventSink(lambda _, name, _key: events.append(name), 0))
    for _ in range(2):
        group.now_ms += 10
        group.run("DBSIZE")
    assert events == [b"hexpired", b"hexpired", b"del"]


@pytest.mark.parametrize(
    "command", ["DEL h", "SET h v", "FLUSHDB", "HSET h f0 2", "HDEL h f0", "HPERSIST h FIELDS 1 f0"]
)
def test_a_deadline_leaves_the_index_with_its_field(command: str) -> None:
    group = Group()
    group.run(setting("h", 1, 10), command)
    assert group.machine.next_deadline_ms is None


@pytest.mark.parametrize("command", ["RENAME h g", "COPY h g", "MOVE h 1", "SWAPDB 0 1"])
def test_fields_expire_wherever_their_hash_goes(command: str) -> None:
    group = Group()
    group.run(setting("h", 1, 10), command)
    group.now_ms += 10
    group.run("DBSIZE")
    assert (group.machine.key_count, group.machine.used_bytes) == (0, 0)


def test_a_snapshot_in_progress_sees_neither_expiry_nor_a_first_deadline() -> None:
    group = Group()
    group.run(setting("h", 5, 10), "HSET h stays 1", "HSET g a 1 b 2")
    before, prepared = group.machine.hash(), group.machine.prepare_snapshot()
    group.now_ms += 10
    group.run("HEXPIRE g 1 FIELDS 1 a", "HDEL g b")
    group.follower.recover_from_snapshot([*group.machine.save_snapshot(prepared)])
    assert group.follower.hash() == before


def test_the_digest_covers_deadlines_whether_the_hash_is_packed_or_not() -> None:
    digests = []
    for life_ms in (10, 11):
        group = Group()
        group.run(setting("h", 2, life_ms))
        group.restart_follower()
        states = group.machine.databases, group.follower.databases
        digests += [finish(StateDigest(each, 0, 0, BUCKET_COUNT).compute()) for each in states]
    assert digests[0] == digests[1] != digests[2] == digests[3]


def content(group: Group) -> dict[bytes, Any]:
    return {
        field: group.run([b"HGET", b"h", field])
        + b"%d" % group.run([b"HPEXPIRETIME", b"h", b"FIELDS", b"1", field])[0]
        for field in group.run("HKEYS h")
    }


@pytest.mark.slow
@pytest.mark.parametrize("follows_all", [False, True])
def test_a_migration_keeps_fields_that_were_renewed_before_they_expired(follows_all: bool) -> None:
    writes = (
        "HSETEX h PX 30 FIELDS 1 {} 5", "HPEXPIRE h 40 FIELDS 1 {}", "HPEXPIRE h 900 FIELDS 1 {}",
        "HINCRBY h {} 1", "HPERSIST h FIELDS 1 {}", "HDEL h {}", "PEXPIRE h 5000",
    )  # fmt: skip
    for seed in range(15):
        chance, move = random.Random(seed), Move()
        move.source.run(setting("h", 3, 30))
        move.begin(follows_all=follows_all)
        for _ in range(20):
            move.source.run(chance.choice(writes).format(f"f{chance.randrange(3)}"))
            move.source.now_ms = move.target.now_ms = move.source.now_ms + chance.randrange(15)
            if chance.random() < 0.25:
                move.round()
        before = content(move.source)
        move.hand_over()
        move.end()
        assert content(move.target) == before, seed


def test_expiry_does_not_make_a_migration_send_a_large_hash_again() -> None:
    move = Move()
    move.source.run(setting("h", 1000, 9000), setting("h", 5, 10))
    move.begin()
    move.round()
    move.sent_bytes = 0
    move.source.run("HPERSIST h FIELDS 1 f0", "SET other 1")
    move.source.now_ms = move.target.now_ms = move.source.now_ms + 10
    move.source.run("DBSIZE")
    move.hand_over()
    assert move.sent_bytes < 500
    assert move.target.run("HLEN h") == 996
