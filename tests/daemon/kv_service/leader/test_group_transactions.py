"""Transactions of one group at its leader."""

from typing import Any

from rafter_core import MessageKind
from rafter_core.sessions.batch import Batch
from rafter_kv.data.machine.steps import FINISH, HOLD, TOGETHER, WATCH
from rafter_kv.results import CHANGED, OUT_OF_MEMORY
from rafter_kv.server.front_end.in_flight.key_waiter import AwaitedKeys
from rafterd.multiraft.routing.requests import ReplyStatus, Request
from tests.daemon.service_bench import B, Bench

DONE = ReplyStatus.DONE
REFUSED_FOR_MEMORY = f"-EXECABORT Transaction discarded because of: {OUT_OF_MEMORY[1:]}"


def watch(bench: Bench, *keys: bytes) -> list[bytes]:
    """Return what follows TOGETHER in a transaction whose client watches these keys."""
    bench.put("watch", [[WATCH, *keys]], [], sequence=0)
    bench.turn()
    bench.echo()
    ((_, _, (tokens,)),) = bench.taken()
    return [word for key, token in zip(keys, tokens, strict=True) for word in (b"0", key, token)]


def execute(bench: Bench, name: str, sequence: int, watched: list[bytes], *lines: str) -> None:
    words = [[TOGETHER, *watched], *(line.encode().split() for line in lines)]
    bench.put(name, words, [*range(len(words))], B, sequence)


def settle(bench: Bench) -> list[tuple[str, ReplyStatus, list[Any]]]:
    for _ in range(3):
        bench.turn()
        bench.acknowledge()
    return bench.taken()


def test_a_transaction_is_executed_while_its_keys_are_unchanged() -> None:
    bench = Bench().lead()
    watched = watch(bench, b"k", b"other")
    execute(bench, "first", 1, watched, "SET k 1", "GET k", "GET none")
    execute(bench, "second", 2, watched, "SET k 2", "GET k")
    assert settle(bench) == [
        ("first", DONE, ["+OK", "+OK", b"1", None]),
        ("second", DONE, [CHANGED] * 3),
    ]
    assert bench.read("GET k") == [b"1"]


def test_writes_in_flight_finish_before_watched_keys_are_checked() -> None:
    bench = Bench().lead()
    watched = watch(bench, b"k")
    bench.submit("write", "SET k 0")
    bench.turn()  # proposed, and not committed
    execute(bench, "late", 1, watched, "SET k 1")
    bench.turn()
    assert bench.entry_sizes() == [1]
    assert settle(bench) == [("write", DONE, ["+OK"]), ("late", DONE, [CHANGED] * 2)]


def test_a_transaction_shares_its_entry_with_writes_that_do_not_touch_its_keys() -> None:
    bench = Bench().lead()
    watched = watch(bench, b"k")
    bench.submit("before", "SET x 1")
    execute(bench, "first", 1, watched, "INCR k")
    execute(bench, "second", 2, watched, "INCR k")
    bench.submit("after", "SET k 5")
    assert settle(bench) == [
        ("before", DONE, ["+OK"]),
        ("first", DONE, ["+OK", 1]),
        ("second", DONE, [CHANGED] * 2),
        ("after", DONE, ["+OK"]),
    ]
    assert bench.entry_sizes() == [2, 2]


def test_transactions_that_only_watch_the_same_key_share_their_entry() -> None:
    bench = Bench().lead()
    watched = watch(bench, b"k")
    for sequence, line in enumerate(("INCR x", "INCR x", "INCR k", "INCR x"), 1):
        execute(bench, "watcher", sequence, watched, line)
    assert [results[1] for _, _, results in settle(bench)] == [1, 2, 1, CHANGED]
    assert bench.entry_sizes() == [3, 1]


def test_a_watch_starts_at_its_position_among_the_writes() -> None:
    bench = Bench().lead()
    for last, outcome in (("SET other 1", "+OK"), ("SET k 2", CHANGED)):
        words = [b"SET k 1".split(), [WATCH, b"k"], last.encode().split()]
        sequence = 1 if outcome == "+OK" else 3
        bench.put("mixed", words, [0, 2], B, sequence)
        ((_, _, (_, (token,), _)),) = settle(bench)
        execute(bench, "transaction", sequence + 1, [b"0", b"k", token], "GET x")
        ((_, _, results),) = settle(bench)
        assert results[0] == outcome


def test_a_repeated_transaction_has_the_results_of_the_first_time() -> None:
    """Its own writes have changed the keys, and others what it read."""
    bench = Bench().lead()
    watched = watch(bench, b"k")
    for name in ("first", "again"):
        execute(bench, name, 1, watched, "INCR k", "GET other", "SRANDMEMBER s 5")
        bench.submit("write", "SET other 1")
        assert settle(bench)[0] == (
            name,
            DONE if name == "first" else ReplyStatus.DUPLICATE,
            ["+OK", 1, None, []],
        )


def test_a_key_past_its_deadline_has_changed() -> None:
    bench = Bench().lead()
    bench.write("SET k 1 PX 1000")
    watched = watch(bench, b"k")
    bench.now_seconds += 2
    execute(bench, "late", 1, watched, "SET x 1")
    assert settle(bench) == [("late", DONE, [CHANGED] * 2)]


def test_reads_alone_are_not_logged() -> None:
    bench = Bench().lead()
    bench.write("SET k 1")
    watched = watch(bench, b"k")
    entries = len(bench.entry_sizes())
    words = [[TOGETHER, *watched], [b"GET", b"k"]]
    for outcome, value in (("+OK", b"1"), (CHANGED, b"2")):
        bench.put("read", words, [], sequence=0)
        bench.turn()
        bench.echo()
        assert bench.taken() == [("read", DONE, [outcome, value])]
        assert len(bench.entry_sizes()) == entries
        bench.write("SET k 2")
        entries += 1


def test_without_memory_a_transaction_is_refused_as_a_whole() -> None:
    bench = Bench().lead()
    bench.service.admission.may_grow = False
    execute(bench, "growing", 1, [], "DEL k", "SET k 1", "GET k")
    execute(bench, "shrinking", 2, [], "DEL k", "GET k")
    assert settle(bench) == [
        ("growing", DONE, [REFUSED_FOR_MEMORY] * 4),
        ("shrinking", DONE, ["+OK", 0, None]),
    ]


def hold(bench: Bench, number: int, key: str) -> None:
    """Have a transaction keep a SET, and hold its key."""
    step = [HOLD, b"%d" % number, b"9", b"0", b"0"]
    bench.put("hold", [[TOGETHER], step, f"SET {key} 1".encode().split()], [0, 1, 2], B, number)
    assert settle(bench) == [("hold", DONE, ["+OK"] * 3)]


def finish(bench: Bench, number: int, end: bytes) -> None:
    step = [FINISH, b"%d" % number, end]
    bench.put("finish", [[TOGETHER], step], [0, 1], (3 + number, 0), 1)


def test_the_end_of_a_transaction_that_nobody_waits_for_shares_the_next_entry() -> None:
    bench = Bench().lead()
    hold(bench, 1, "k")
    finish(bench, 1, b"2")
    assert settle(bench) == []
    bench.submit("other", "SET x 1")
    bench.turn()
    assert bench.entry_sizes() == [1, 2]
    assert [name for name, *_ in settle(bench)] == ["finish", "other"]
    assert bench.scheduler.timers == [], "it would wake the process for nothing"


def attempt(bench: Bench, number: int) -> None:
    """Hand in an attempt of the same write."""
    bench._names[99] = "write"
    batch = Batch(1, 5, 1, 1, [[b"INCR", b"k"]])
    bench.service.submit(Request(batch, 99, number, (2, 0)))


def test_a_new_leader_with_a_lock_answers_attempts_once_that_arrive_in_reverse_order() -> None:
    bench = Bench().lead()
    hold(bench, 1, "k")
    bench.depose()
    bench.node.campaign()
    bench.turn()
    bench._step(MessageKind.VOTE_RESPONSE)
    bench.turn()
    attempt(bench, 2)
    attempt(bench, 1)
    assert settle(bench) == []
    finish(bench, 1, b"1")
    assert settle(bench)[1:] == [("write", DONE, [2])]


def test_an_attempt_replaces_a_delayed_one_that_waits_for_a_lock_while_another_is_queued() -> None:
    bench = Bench().lead()
    attempt(bench, 2)
    bench.put("hold", [[TOGETHER], [HOLD, b"1", b"9", b"0", b"0"], [b"DEL", b"k"]], [0, 1, 2], B)
    attempt(bench, 1)
    attempt(bench, 3)
    replaced, executed, *_ = settle(bench)
    assert (replaced[1], executed) == (ReplyStatus.RECALLED, ("write", DONE, [1]))
    finish(bench, 1, b"1")
    assert settle(bench)[1:] == [("write", ReplyStatus.DUPLICATE, [1])]


def test_a_waiter_on_a_locked_key_sees_its_type_after_the_transaction() -> None:
    bench = Bench().lead()
    hold(bench, 1, "k")
    awaited = AwaitedKeys(1, 0, "list", [b"k"], [])
    bench.service.waiting.begin((1, 0, 5), awaited, 0)
    bench.service.waiting.begin((1, 0, 6), awaited._replace(keys=[b"free"]), 0)
    assert bench.waiters_told == [((1, 0, 6), False)]
    finish(bench, 1, b"1")
    settle(bench)
    assert bench.waiters_told[1:] == [((1, 0, 5), True)]


def test_a_commit_stops_lingering_after_its_time_limit() -> None:
    bench = Bench().lead()
    hold(bench, 1, "k")
    finish(bench, 1, b"2")
    bench.scheduler.pass_time()
    assert [name for name, *_ in settle(bench)] == ["finish"]
    assert bench.read("GET k") == [b"1"]


def test_the_end_of_a_transaction_does_not_keep_others_waiting() -> None:
    bench = Bench().lead()
    hold(bench, 1, "k")
    finish(bench, 1, b"2")
    bench.submit("behind it", "INCR k")
    assert settle(bench) == [("finish", DONE, ["+OK"] * 2), ("behind it", DONE, [2])]
    hold(bench, 2, "k")
    bench.submit("before it", "INCR k")
    finish(bench, 2, b"2")
    assert settle(bench) == [("finish", DONE, ["+OK"] * 2), ("before it", DONE, [2])]


def test_a_leader_that_is_deposed_refuses_the_end_of_a_transaction_too() -> None:
    bench = Bench().lead()
    hold(bench, 1, "k")
    finish(bench, 1, b"2")
    bench.depose()
    assert bench.taken() == [("finish", ReplyStatus.NOT_LEADER, [])]
