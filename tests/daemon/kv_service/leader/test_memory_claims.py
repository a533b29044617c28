"""No way of sending short commands gets more into the log than the replicas can hold."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from rafter_core.sessions.batch import Batch
from rafter_kv.data.bloom_shape import new_shape
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.rdb.payload import dump
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import SetData, StreamData, StreamEntry
from rafter_kv.results import OK, OUT_OF_MEMORY
from rafterd.multiraft.routing.requests import Request
from tests.daemon.script_bench import COORDINATOR, Command, ScriptBench, script
from tests.kv.data.rdb.kit import compressed, sealed

MIB = 1 << 20
FREE_BYTES = MIB
SLACK_BYTES = 128 << 10


class Limited(ScriptBench):
    """A leader with some values, and FREE_BYTES beside them."""

    def __init__(self) -> None:
        super().__init__()
        self.send(
            "fill", "SETRANGE string 200000 x", [b"SET", b"dense", b"HYLL" + bytes(12300)],
            [b"RPUSH", b"list", bytes(200_000), b"short"],
            "BF.INSERT filter CAPACITY 4 EXPANSION 32000 ITEMS a b c d",
            "SADD set " + " ".join(map(str, range(900))),
            *[f"XADD stream {number} f v" for number in range(1, 900)],
        )  # fmt: skip
        self.settle()
        # As in a shard, the cache of unpacked collections gets a third of the free memory.
        self.machine.databases.first.live_bytes_max = FREE_BYTES // 3
        self.limit_bytes = self.machine.used_bytes + FREE_BYTES
        self.service.admission.claims.claim = lambda size_bytes: self.limit_bytes - size_bytes

    def results(self, *commands: Command) -> list[Any]:
        self.send("batch", *commands, origin=COORDINATOR)
        self.run()
        answers, self.answers = self.answers, []
        return [result for _, reply in answers for result in reply.results]


def restoring(payload: bytes) -> Callable[[int], list[Command]]:
    return lambda number: [[b"RESTORE", b"c%d" % number, b"0", payload]]


def lines(text: str) -> Callable[[int], list[Command]]:
    return lambda number: [*text.replace("#", str(number)).split(";")]


def multiplying(write: str) -> Callable[[int], list[Command]]:
    arrays, value = ",".join(["[]"] * 400), "x" * 500
    return lines(f'JSON.SET c# $ [{arrays}];{write} c# $.* "{value}"')


def stream_of_long_names() -> bytes:
    entries = [StreamEntry((number, 0), [bytes(70_000 + number), b"1"]) for number in (1, 2, 3)]
    stream = StreamData(entries)
    stream.last_id, stream.entries_added = entries[-1].id, len(entries)
    return dump(stream)


def compressed_list(count: int, element_bytes: int) -> bytes:
    elements = compressed(bytes(element_bytes)) * count
    return sealed(bytes([ValueType.LIST]) + write_length(count) + elements)


WAYS: dict[str, tuple[int, Callable[[int], list[Command]]]] = {
    "compressed string": (12, restoring(sealed(b"\0" + compressed(bytes(200_000))))),
    "compressed elements": (12, restoring(compressed_list(400, 500))),
    "short members": (100, restoring(dump(SetData([b"%d" % n for n in range(900)])))),
    "long field names": (12, restoring(stream_of_long_names())),
    "short bitmaps": (500, lines("SETBIT c# 32000 1")),
    "wildcards": (12, multiplying("JSON.SET")),
    "wildcards that append": (12, multiplying("JSON.ARRAPPEND")),
    "wildcards in another key": (12, multiplying("JSON.MSET other $ 1")),
    "reserved filters": (12, lines("BF.RESERVE c# 0.01 145000")),
    "filters with items": (12, lines("BF.INSERT c# CAPACITY 145000 ITEMS a")),
    "new layers": (12, lines("BF.RESERVE c# 0.01 4 EXPANSION 32000;BF.MADD c# a b c d e")),
    "layers of copies": (12, lines("COPY filter c#;BF.ADD c# e")),
    "copies": (12, lines("COPY string c#")),
    "copies in another database": (12, lines("COPY string c# DB 1")),
    "moved values": (12, lines("SETRANGE c# 200000 x;MOVE c# 1")),
    "merged registers": (170, lines("PFMERGE c# dense")),
    "converted members": (40, lines("ZUNIONSTORE c# 1 set")),
    "selections": (12, lines("SORT list BY nosort LIMIT 0 1 STORE c#")),
    "pending entries": (
        15,
        lines("XGROUP|CREATE CREATE stream g# 0;XREADGROUP GROUP g# c STREAMS stream >"),
    ),
}


def commands_of(way: str, count: int = 0) -> list[Command]:
    many, make = WAYS[way]
    return [command for number in range(count or many) for command in make(number)]


def as_script(commands: list[Command]) -> Command:
    words = [each.encode().split() if isinstance(each, str) else each for each in commands]
    flat = [
        word for each in words for word in (b"%d" % len(each), each[0].split(b"|")[0], *each[1:])
    ]
    source = """local at = 1
    while at <= #ARGV do
        redis.call(unpack(ARGV, at + 1, at + ARGV[at]))
        at = at + ARGV[at] + 1
    end"""
    return [*script(source), *flat]


FORMS: dict[str, Callable[[list[Command]], list[Command]]] = {
    "pipeline": lambda commands: commands,
    "transaction": lambda commands: [[TOGETHER], *commands],
    "decision": lambda commands: [[TOGETHER], "RAFTER.DECIDE 7", *commands],
    "prepare": lambda commands: [[TOGETHER], "RAFTER.HOLD 7 2 0 0", *commands],
    "script": lambda commands: [as_script(commands)],
}


def run(bench: Limited, form: str, commands: list[Command]) -> list[str]:
    """Return the errors."""
    results = bench.results(*FORMS[form](commands))
    if form == "prepare" and results[0] == OK:
        results += bench.results([TOGETHER], "RAFTER.FINISH 7 1")
    assert bench.service.locked_keys.is_idle
    return [each for each in results if isinstance(each, str) and each.startswith("-")]


@pytest.mark.slow
@pytest.mark.parametrize(
    "form",
    [pytest.param(form, marks=() if form == "transaction" else pytest.mark.long) for form in FORMS],
)
@pytest.mark.parametrize("way", WAYS)
def test_what_does_not_fit_is_refused_and_what_fits_runs(way: str, form: str) -> None:
    bench = Limited()
    before = bench.machine.used_bytes
    errors = run(bench, form, commands_of(way))
    assert errors
    assert all("maxmemory" in error for error in errors)
    assert bench.machine.used_bytes <= bench.limit_bytes + SLACK_BYTES
    if form != "pipeline":
        assert bench.machine.used_bytes <= before
        assert not run(bench, form, commands_of(way, WAYS[way][0] // 4))
        assert bench.machine.used_bytes > before + FREE_BYTES // 4
    bench.check_follower()


def test_a_small_part_of_a_value_that_would_not_fit_twice_can_be_stored() -> None:
    bench = Limited()
    bench.limit_bytes = bench.machine.used_bytes + 100_000
    assert bench.results("SORT list BY nosort LIMIT 1 1 STORE c") == [1]
    assert "OOM" in bench.results("SORT list BY nosort LIMIT 0 1 STORE d")[0]


def test_a_long_transaction_of_plain_writes_is_measured() -> None:
    creating = [f"XGROUP|CREATE CREATE stream g{number} 0" for number in range(1100)]
    assert "OOM" in Limited().results([TOGETHER], *creating)[0]


def test_a_payload_that_would_be_inflated_in_vain_is_refused() -> None:
    bench = Limited()
    expired = [b"RESTORE", b"c", b"1", compressed_list(4000, 500), b"ABSTTL"]
    assert "OOM" in bench.results(expired)[0]


GROW = "redis.call('SETRANGE', 'new', 200000, 'x')"
COPIES = [f"COPY new c{number}" for number in range(12)]


@pytest.mark.slow
@pytest.mark.parametrize("is_same_batch", [False, True])
def test_copies_of_what_a_script_creates_are_counted(is_same_batch: bool) -> None:
    bench = Limited()
    if not is_same_batch:
        bench.send("script", script(GROW))
    results = bench.results(*[script(GROW)] * is_same_batch, *COPIES, "SET other 1")
    assert (results[-13], results[-2][:4], results[-1]) == (1, "-OOM", OK)
    assert bench.machine.used_bytes <= bench.limit_bytes
    bench.check_follower()


def test_copies_that_wait_for_a_lock_are_measured_after_it() -> None:
    bench = Limited()
    bench.open(7, b"new")
    bench.send("copies", *COPIES)
    bench.call(7, "SETRANGE new 200000 x")
    bench.prepare("RAFTER.DECIDE 7")
    assert bench.settle()["copies"].startswith("-OOM")
    assert bench.machine.used_bytes <= bench.limit_bytes


@pytest.mark.slow
@pytest.mark.parametrize("is_prepared", [False, True])
def test_a_transaction_keeps_its_memory_until_it_ends(is_prepared: bool) -> None:
    bench = Limited()
    bench.open(7, b"a")
    bench.call(7, "SETRANGE a 700000 x")
    if is_prepared:
        bench.prepare("RAFTER.HOLD 7 2 1 0")
        assert bench.settle() == {"step": OK}
    assert "OOM" in bench.results("SETRANGE b 700000 x")[0]
    if is_prepared:
        bench.results([TOGETHER], "RAFTER.FINISH 7 0")
    else:
        bench.wait(2.0)
    assert bench.results("SETRANGE b 700000 x") == [700001]


READS = ["GET string", "GETEX string", "LRANGE list 0 -1", "MGET string string", "SORT list BY x*"]


@pytest.mark.slow
@pytest.mark.parametrize("form", ["transaction", "decision", "prepare"])
@pytest.mark.parametrize("read", READS)
def test_a_transaction_whose_replies_do_not_fit_is_refused(read: str, form: str) -> None:
    bench = Limited()
    errors = run(bench, form, ["INCR n", *[read] * 30])
    assert errors
    assert all("OOM" in error for error in errors)
    assert not run(bench, form, ["INCR n", *[read] * 9])
    assert bench.results("GET n") == [b"1"]
    bench.check_follower()


@pytest.mark.slow
@pytest.mark.parametrize("is_earlier", [False, True], ids=["same batch", "earlier batch"])
@pytest.mark.parametrize("key", ["stream", "other"])
def test_claims_of_a_large_entry_are_refused_if_their_replies_do_not_fit(
    key: str, is_earlier: bool
) -> None:
    bench = Limited()
    setup: list[Command] = [
        [b"XADD", key.encode(), b"1000", b"f", bytes(200_000)],
        f"RENAME {key} stream",
        "XGROUP|CREATE CREATE stream group 0",
    ]
    if is_earlier:
        bench.results(*setup)
        setup = []
    claims = ["XCLAIM stream group reader 0 1000 FORCE"] * 30
    assert "OOM" in bench.results([TOGETHER], *setup, *claims)[-1]


def test_a_pipeline_loses_only_the_logged_replies_that_do_not_fit() -> None:
    small = ["RAFTER.TRANSACTION 2", "INCR n", "GET string"]
    results = Limited().results(*["GETEX string"] * 30, *small, "INCR n")
    assert [type(result) for result in results[:30]] == [bytes] * 20 + [str] * 10
    assert results[31].startswith("-EXECABORT")
    assert results[33] == 1


def test_scripts_stop_once_their_replies_do_not_fit() -> None:
    results = Limited().results(*[script("return redis.call('GET', 'string')")] * 30)
    assert [type(result) for result in results] == [bytes] * 21 + [str] * 9


def test_reads_of_what_an_earlier_batch_creates_are_counted() -> None:
    bench = Limited()
    bench.send("grow", "SETRANGE new 200000 x")
    assert "OOM" in bench.results([TOGETHER], "INCR n", *["GET new"] * 30)[-1]


@pytest.mark.slow
def test_a_step_that_is_renumbered_during_its_dry_run_keeps_the_new_session() -> None:
    bench = Limited()
    sort = [b"SORT", b"set", b"BY", b"weight:*", b"STORE", b"c"]
    steps = [[TOGETHER], [b"RAFTER.DECIDE", b"7"], *[sort] * 12]
    bench.send("step", *steps, origin=COORDINATOR)
    bench.turn()
    assert bench.scripts.is_evaluating
    ticket = bench.service.pending_writes()[0].ticket
    bench.service.submit(Request(Batch(1, 99, 1, 1, steps, None), ticket, 2, COORDINATOR))
    assert bench.settle() == {"step": 900}
    assert bench.machine.sessions.last_sequence(99) == 1


def test_only_a_new_item_is_refused_if_the_next_layer_of_a_filter_does_not_fit() -> None:
    bench = Limited()
    bench.results("BF.INSERT k CAPACITY 2 ERROR 1e-99 EXPANSION 32000 ITEMS a")
    bench.send("earlier", "BF.ADD k b")  # still pending when the next one is admitted
    assert bench.results("BF.ADD k c") == [True, OUT_OF_MEMORY]
    assert bench.results("BF.ADD k a", "BF.INSERT k CAPACITY 99999999 ITEMS b") == [False, [False]]
    assert bench.results("BF.RESERVE k 0.01 99999999") == ["-ERR item exists"]


def test_a_filter_that_does_not_fit_is_refused_alone() -> None:
    header = new_shape(0.01, 10**9, 2, True).header()
    commands: list[Command] = ["BF.RESERVE a 0.01 999999999", [b"BF.LOADCHUNK", b"b", b"1", header]]
    assert Limited().results(*commands, "BF.ADD c 1") == [OUT_OF_MEMORY, OUT_OF_MEMORY, True]
