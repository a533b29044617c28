"""The stream options of Redis 8: what depends on time, feature levels and copies of a stream."""

from pathlib import Path

import pytest

from rafter_kv.data.rdb.payload import dump, load
from rafter_kv.data.rdb.values import StreamData, before_redis_8
from rafter_kv.results import SYNTAX_ERROR
from rafter_kv.tools.importing.append_only import AppendOnly, listed_files
from rafter_kv.tools.importing.import_commands import commands_of
from tests.kv.data.commands.stream_kit import Group
from tests.kv.data.rdb.contents import play
from tests.kv.data.rdb.redis_values import ask
from tests.support.redis_server import running_redis
from tests.support.tools import need_tool

USED = """XADD s 1 f v; XADD s 2 f v; XADD s 3 f v; XGROUP CREATE s g 0
XREADGROUP GROUP g a STREAMS s >; XNACK s g FATAL IDS 1 3; XNACK s g FAIL IDS 1 1
XCFGSET s IDMP-DURATION 500; XADD s IDMP p 1 * f v; XADD s IDMPAUTO q * f v g w f v""".replace(
    "\n", "; "
)


def test_a_request_is_remembered_for_its_duration() -> None:
    group = Group()
    first = group("XADD s IDMP p 1 * f v")
    group.now_ms += 99_999
    assert group("XADD s IDMP p 1 * f v") == first
    assert (group.info()[b"pids-tracked"], group.info()[b"iids-tracked"]) == (1, 1)
    group.now_ms += 1
    assert (group.info()[b"pids-tracked"], group.info()[b"iids-tracked"]) == (0, 0)
    assert group("XADD s IDMP p 1 * f v") != first


def test_requests_count_as_memory_until_writes_remove_the_expired() -> None:
    group = Group("XADD s MAXLEN 0 IDMP p 1 * f v")
    before = group.machine.databases.first.used_bytes
    for number in range(200):
        group(f"XADD s MAXLEN 0 IDMP p{number} 1 * f v")
    assert group.machine.databases.first.used_bytes > before + 200 * 500
    group.now_ms += 100_000
    for _ in range(60):
        group("XADD s MAXLEN 0 * f v")
    assert group.machine.databases.first.used_bytes < before


def test_entries_are_claimed_when_idle_and_longest_first() -> None:
    group = Group("XADD s 1 f v; XADD s 2 f v; XGROUP CREATE s g 0; XCLAIM s g a 0 2 FORCE")
    group.now_ms += 5
    group("XCLAIM s g a 0 1 FORCE LASTID 2")
    assert group.claimed("CLAIM 6") == []
    group.now_ms += 10
    assert group.claimed("CLAIM 10") == [b"2-0", b"1-0"]
    assert group.claimed("CLAIM 0") == [b"1-0", b"2-0"]


def test_a_pending_entry_that_exists_again_is_claimed() -> None:
    group = Group("XADD s 1 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g a STREAMS s >")
    group("XTRIM s MAXLEN 0")
    assert group.claimed("CLAIM 0") == []
    group("XSETID s 0")
    group("XADD s 1 f v")
    assert group.claimed("CLAIM 0") == [b"1-0"]


def test_older_log_entries_refuse_the_options_again() -> None:
    payload = Group(USED)("DUMP s")
    group = Group("XADD s 1 f v; XGROUP CREATE s g 0; SET a 1", level=0)
    for line in ("XTRIM s MAXLEN 0 KEEPREF", "XREADGROUP GROUP g a CLAIM 0 STREAMS s >"):
        assert group(line) == SYNTAX_ERROR
    assert group("BITOP ONE b a") == SYNTAX_ERROR
    for options in ("IDMP p 1", "IDMPAUTO p", "ACKED"):
        assert group(f"XADD s {options} * f v").startswith("-ERR Invalid stream ID")
    group(f"XCLAIM s g a 0 1 FORCE RETRYCOUNT {(1 << 63) - 1}")
    group("XCLAIM s g a 0 1")
    assert group("XPENDING s g - + 1")[0][3] == 1 << 63
    assert group("RESTORE s 0", payload, b"REPLACE") == "+OK"
    assert b"idmp-duration" not in group.info()
    assert group("XPENDING s g")[3] == [[b"", b"2"], [b"a", b"1"]]


def test_the_state_survives_a_snapshot() -> None:
    group, other = Group(USED), Group()
    chunks = group.machine.save_snapshot(group.machine.prepare_snapshot())
    other.machine.recover_from_snapshot(chunks)
    other.index = group.index
    assert other.digest() == group.digest()
    other.check_used()


@pytest.mark.parametrize(
    "change", ["XNACK s g FATAL IDS 1 3", "XIDMPRECORD s r 1 1", "XCFGSET s IDMP-MAXSIZE 5"]
)
def test_the_digest_covers_the_state(change: str) -> None:
    group = Group(USED)
    before = group.digest()
    group(change)
    assert group.digest() != before


def test_an_import_by_commands_keeps_the_state() -> None:
    value, group = load(Group(USED)("DUMP s")), Group()
    for command in commands_of(b"s", iter([value])):
        words = [each if isinstance(each, bytes) else str(each).encode() for each in command]
        assert not str(group("", *words)).startswith("-")
    group.check_used()
    assert dump(before_redis_8(value))[-10] <= 10, "Redis 7 can read it"


def test_redis_and_rafter_exchange_the_state(tmp_path: Path) -> None:
    with running_redis(tmp_path, "--appendonly", "yes", program=need_tool("redis-server")) as redis:
        ask(redis, "CONFIG", "SET", "appendfsync", "always")
        play(redis, USED)
        (path,) = tmp_path.rglob("*.manifest")
        with listed_files(path)[0].open("rb") as base, listed_files(path)[1].open("rb") as file:
            (entry,) = AppendOnly([base, file]).entries()
        payloads = [ask(redis, "DUMP", "s"), dump(entry.value)]
        only_requests = Group("XADD s IDMP p 1 * f v")("DUMP s")
        for payload in (only_requests, Group(USED)("DUMP s")):
            ask(redis, "RESTORE", "s", 0, payload, "REPLACE")
            payloads.append(ask(redis, "DUMP", "s"))
    value = load(payloads.pop(2))
    assert isinstance(value, StreamData)
    assert len(value.producers.requests) == 1
    for payload in payloads:
        group = Group()
        assert group("RESTORE s 0", payload) == "+OK"
        group.check_used()
