"""Transactions of a dict, through its public calls."""

import asyncio
import contextlib
import contextvars
import cProfile
import math
import os
import time
from itertools import islice
from typing import Literal, assert_type

import pytest

from rafterd import NotExecuted, OutcomeUnknown
from rafterd.objects import (
    Conflict,
    Delete,
    Dict,
    DictState,
    DictState2,
    Equals,
    HistoryLost,
    InvalidArgument,
    ObjectMachine,
    Prefix,
    Put,
    SyncDict,
    Transaction,
    Unchanged,
    UndecodableValue,
    Unsupported,
    deadlines,
    dict_commits,
    dict_state,
)
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.objects.kit import Account, Local, create, restored


async def mypy_checks_the_calls(values: Dict[int], blocking: SyncDict[int]) -> None:
    async def read(tx: Transaction[int]) -> str:
        tx.set("a", "1")  # type: ignore[arg-type]
        tx.of(Account).set("a", 1)  # type: ignore[arg-type]
        assert_type(await tx.of(Account).get("a"), Account | None)
        return str(await tx.get("a"))

    assert_type(await values.transact(read), str)
    assert_type(blocking.transact(lambda tx: tx.get("a")), int | None)
    blocking.commit([Equals("a", None), Prefix("b", 0)], [Put("a", 1), Delete("b")])
    blocking.commit([], [Put("a", "1")])  # type: ignore[arg-type]


@pytest.fixture
def group():
    return Local(DictState2)


@pytest.fixture
def values(group):
    values = SyncDict(group, int)
    assert values.commit([], [Put("a", 5), Put("b", 5)])
    return values


def move(tx, amount=5):
    a, b = tx.get("a"), tx.get("b")
    tx.set("b", b + amount)
    if a < amount:
        raise LookupError("overdrawn")
    tx.set("a", a - amount)
    return a - amount


def elsewhere(call, *arguments):
    """Make a call as another client, while the function of a transaction runs."""
    return contextvars.Context().run(call, *arguments)


def watched(values, count, after, prefix=""):
    return [(each.key, each.has_more) for each in islice(values.watch(prefix, after=after), count)]


@pytest.mark.parametrize(
    ("met", "unmet"),
    [
        (Equals("a", 5), Equals("a", 6)),
        (Equals("c", None), Equals("a", None)),
        (Equals("b", 5), Equals("c", 5)),
        (Unchanged("a", 1), Unchanged("b", 1)),
        (Unchanged("b", 2), Unchanged("c", 2)),
        (Unchanged("b", 2), Unchanged("b", 3)),
        (Prefix("aa", 0), Prefix("a", 0)),
        (Prefix("", 2, since=2), Prefix("", 2, since=1)),
    ],
)
def test_a_commit_writes_all_or_nothing(group, values, met, unmet):
    writes = [Delete("a"), Put("c", 1, ttl=5), Delete("absent")]
    assert not values.commit([met, unmet], writes)
    assert values.items() == {"a": 5, "b": 5}
    assert values.commit([met], writes)
    assert values.items() == {"b": 5, "c": 1}
    group.now += 5
    assert values.items() == {"b": 5}


def test_a_condition_compares_values_and_not_their_encodings(group):
    values = SyncDict(group, dict[str, int])
    values.set("k", {"x": 1, "y": 2})
    assert values.commit([Equals("k", {"y": 2, "x": 1})], [Delete("k")])


def test_conditions_ignore_expired_keys_that_are_not_removed_yet(group, values):
    values.commit([], [Put(f"t{n:04}", n, ttl=1) for n in range(2 * deadlines.DUE_MAX)])
    group.now += 1
    assert values.commit([Prefix("t", 0), Equals("t0999", None)], [])


def test_a_function_reads_its_own_writes_and_an_exception_discards_them(values):
    def change(tx):
        tx.delete("a")
        tx.set("c", 1)
        assert (tx.get_many("a", "b", "c"), tx.items()) == ([None, 5, 1], {"b": 5, "c": 1})
        raise LookupError

    with pytest.raises(LookupError):
        values.transact(change)
    assert values.items() == {"a": 5, "b": 5}


@pytest.mark.parametrize("read", [lambda tx: tx.items(), lambda tx: tx.get_many(*"abct")])
@pytest.mark.parametrize(
    "writes", [[Put("a", 6)], [Delete("a")], [Put("c", 1)], [Delete("a"), Put("c", 5)], []]
)
def test_a_function_runs_again_after_a_write_or_expiry_of_what_it_read(group, values, read, writes):
    values.set("t", 1, ttl=9)
    seen = []

    def function(tx):
        seen.append(read(tx))
        if len(seen) == 1:
            group.now += 0 if writes else 9
            elsewhere(values.commit, [], writes)
        tx.set("runs", len(seen))

    values.transact(function)
    assert (values.get("runs"), seen[0] != seen[1]) == (2, True)


def test_any_number_of_other_changes_is_no_conflict(values, monkeypatch):
    monkeypatch.setattr(dict_state, "HISTORY_MAX", 3)

    def function(tx):
        tx.set("b", len(tx.items("a")) + tx.get("b"))
        for number in range(9):
            elsewhere(values.set, "other", number)

    values.transact(function, timeout=0)
    assert values.get("b") == 6


@pytest.mark.parametrize("caught", [(), (Exception,)])
@pytest.mark.parametrize("read", [lambda tx: tx.get("b"), lambda tx: tx.items("b")["b"]])
def test_a_function_never_sees_two_states_even_if_it_catches_the_conflict(values, read, caught):
    def total(tx):
        found = tx.get("a")
        if found:
            elsewhere(values.transact, move)
        with contextlib.suppress(*caught):
            found += read(tx)
        return found

    assert values.transact(total) == 10


def test_a_read_that_a_recovery_has_lost_is_a_conflict(group, values):
    backup = restored(group.machine, DictState2)
    values.set("a", 100)

    def function(tx):
        tx.set("b", tx.get("a"))
        group.machine, group.now = backup, group.now + 1
        elsewhere(values.set, "a", 7)

    with pytest.raises(Conflict, match="last on 'a'"):
        values.transact(function, timeout=0)
    assert values.get("b") == 5


def test_a_retry_with_an_idempotency_key_gets_the_first_result_until_that_expires(group, values):
    assert values.transact(move, idempotency_key="k") == 0
    group.restart()
    group.now += 599
    assert values.transact(pytest.fail, idempotency_key="k") == 0
    assert values.commit([Equals("a", 5)], [Delete("b")], idempotency_key="k")
    assert values.items() == {"a": 0, "b": 10}
    group.now += 1
    with pytest.raises(LookupError):
        values.transact(move, idempotency_key="k")


@pytest.mark.parametrize("amount", [1, 5])
def test_a_commit_that_arrives_during_its_retry_takes_effect_once(group, values, amount):
    delayed = []

    def lose(command, **_):
        delayed.append(command)
        raise OutcomeUnknown

    def function(tx):
        if delayed:
            group.apply(delayed.pop())
        return move(tx, amount)

    group.propose = lose
    with pytest.raises(OutcomeUnknown):
        values.transact(function, idempotency_key="k")
    del group.propose
    assert values.transact(function, idempotency_key="k") == values.get("a") == 5 - amount


def test_a_remembered_result_keeps_its_type_or_nothing_is_written(values):
    def function(tx):
        return Account(move(tx), {"x"})

    with pytest.raises(InvalidArgument, match="returns"):
        values.transact(function, idempotency_key="k")
    for _ in "ab":
        assert values.transact(function, idempotency_key="k", returns=Account) == Account(0, {"x"})


def test_a_full_dict_refuses_idempotency_keys_and_forgets_none(group, values, monkeypatch):
    monkeypatch.setattr(dict_commits, "RECEIPTS_MAX", 1)
    values.commit([], [], idempotency_key="first", idempotency_ttl=5)
    with pytest.raises(NotExecuted, match="no room"):
        values.transact(move, idempotency_key="second")
    assert values.commit([], [Delete("a")], idempotency_key="first")
    group.now += 5
    assert values.transact(move, idempotency_key="second") == 0


def test_misuse_is_refused_before_anything_is_logged(group, values):
    count = len(group.log)
    for wrong in Put("a", None), Put("a", "1"), Put(1, 1), Put("a", 1, ttl=0), Equals("a", 1):
        with pytest.raises(InvalidArgument):
            values.commit([], [Delete("b"), wrong])
    with pytest.raises(InvalidArgument, match="1001 writes"):
        values.commit([], [Delete("a")] * 1001)
    with pytest.raises(TypeError, match="without `async`"):
        values.transact(asyncio.sleep)
    with pytest.raises(RuntimeError, match="has ended"):
        values.transact(lambda tx: tx).set("a", 1)
    assert len(group.log) == count


@pytest.mark.parametrize(
    "write",
    [
        lambda values: values.set("a", 1),
        lambda values: values.set("a", 1, keep_ttl=True),
        lambda values: values.delete("a"),
        lambda values: values.compare_and_set("a", 5, 1),
        lambda values: values.commit([], [Put("a", 1)]),
        lambda values: values.transact(move),
    ],
)
def test_a_write_through_the_dict_within_its_transaction_is_refused(group, values, write):
    with pytest.raises(RuntimeError, match="use its `tx`"):
        values.transact(lambda _: write(SyncDict(group, int)))
    assert values.transact(lambda _: values.items()) == {"a": 5, "b": 5}
    other = SyncDict(Local(DictState2), int)
    other.commit([], [Put("a", 5), Put("b", 5)])
    values.transact(lambda _: write(other))
    assert other.get("a") != 5


@with_nodes
async def test_a_task_of_a_transaction_may_write_only_after_it_and_other_tasks_always(nodes):
    (group,) = await create(nodes, Dict.machine, (1,))
    values, has_ended = Dict(group, int, timeout=30), asyncio.Event()
    same = Dict(await nodes[1].find_group(1), int, timeout=30)

    async def write_later():
        await has_ended.wait()
        await same.set("later", 1)

    async def function(_):
        with pytest.raises(RuntimeError, match="use its `tx`"):
            await asyncio.gather(same.set("within", 1))
        await other
        return [asyncio.create_task(write_later())]

    other = asyncio.create_task(same.set("other", 1))
    (later,) = await values.transact(function)
    has_ended.set()
    await later
    assert await values.items() == {"later": 1, "other": 1}


def test_one_transaction_has_several_types_and_lists_only_one(group, values):
    def open_account(tx):
        tx.of(Account).set("ann", Account(move(tx), set()))
        return tx.of(Account).items("an")

    assert values.transact(open_account) == {"ann": Account(0, set())}
    assert (values.get("b"), SyncDict(group, Account).get("ann").balance) == (10, 0)
    assert values.transact(lambda tx: tx.of(int, undecodable="skip").items()) == {"a": 0, "b": 10}
    with pytest.raises(UndecodableValue, match="'ann'"):
        values.transact(lambda tx: tx.get("ann"))
    with pytest.raises(InvalidArgument):
        values.transact(lambda tx: tx.of(Account).set("ann", 1))


@pytest.mark.parametrize("other", [2, "held", {"status": "paid"}])
@pytest.mark.parametrize(
    "read",
    [
        lambda seats: seats.items("seat/"),
        lambda seats: next(seats.watch("seat/", after=0)),
        lambda seats: seats.transact(lambda tx: tx.set("seat/2", len(tx.items("seat/")))),
    ],
)
def test_a_value_that_cannot_be_decoded_looks_absent_only_on_request(group, read, other):
    SyncDict(group, object).set("seat/1", other)
    with pytest.raises(UndecodableValue, match="seat/1"):
        read(SyncDict(group, Literal[0, 1]))
    assert SyncDict(group, object).size() == 1
    read(SyncDict(group, Literal[0, 1], undecodable="skip"))


def test_another_type_in_a_transaction_has_the_choice_of_the_dict_unless_it_makes_its_own(group):
    SyncDict(group, str).set("seat/1", "held")
    strict, lax = SyncDict(group, str), SyncDict(group, str, undecodable="skip")
    assert lax.transact(lambda tx: [*tx.of(int).items().undecodable]) == ["seat/1"]
    for values, function in (
        (strict, lambda tx: tx.of(int).of(bool).items().undecodable),
        (lax, lambda tx: tx.of(int, undecodable="raise").items()),
        (lax, lambda tx: tx.of(int).get("seat/1")),
    ):
        with pytest.raises(UndecodableValue, match="seat/1"):
            values.transact(function)
    with pytest.raises(InvalidArgument, match='"raise" or "skip", not \'ignore\''):
        SyncDict(group, str, undecodable="ignore")


@pytest.mark.parametrize(
    "rewrite",
    [
        lambda values, key: values.set(key, 2, keep_ttl=True),
        lambda values, key: values.compare_and_set(key, values.get(key), 2, keep_ttl=True),
        lambda values, key: values.commit([], iter([Delete("b"), Put(key, 2, keep_ttl=True)])),
        lambda values, key: values.transact(lambda tx: tx.set(key, 2, keep_ttl=True)),
    ],
)
def test_a_ttl_can_be_read_and_kept(group, values, rewrite):
    group.now = 2.0**33  # ahead of the clock
    values.set("t", 1, ttl=9)
    group.now += 4
    for key in "tac":
        rewrite(values, key)
    assert not values.compare_and_set("t", 1, 3, keep_ttl=True)
    assert [*map(values.get, "tac"), *map(values.ttl, "tacd")] == [
        2,
        2,
        2,
        5,
        *[math.inf] * 2,
        None,
    ]
    group.now += 5
    group.settle()
    assert values.ttl("t") is values.get("t") is None
    with pytest.raises(InvalidArgument, match="either"):
        values.set("t", 1, ttl=1, keep_ttl=True)


def test_a_ttl_falls_in_an_idle_group(group, values):
    group.now = time.time() - 1000
    values.set("t", 1, ttl=5000)
    assert 0 < values.ttl("t") <= 4000


def test_a_transaction_sees_its_own_ttls_and_conflicts_on_those_that_it_read(group, values):
    group.now = 2.0**33
    values.commit([], [Put(key, 1, ttl=9) for key in "tuv"])

    def function(tx):
        tx.set("u", 1, ttl=3)
        tx.delete("v")
        for key in "tuvw":
            tx.set(key, 2, keep_ttl=True)
        return [*map(tx.ttl, "tuvwx")]

    expected = [9, 3, math.inf, math.inf, None]
    assert values.transact(function) == [*map(values.ttl, "tuvwx")] == expected
    with pytest.raises(Conflict):
        values.transact(
            lambda tx: (tx.ttl("t"), elsewhere(values.set, "t", 2), tx.delete("a")), timeout=0
        )


def test_a_loser_waits_no_longer_with_age_and_a_winner_lets_others_pass(group, values, monkeypatch):
    pauses, commits = [], group.log
    monkeypatch.setattr(time, "monotonic", lambda: len(commits) / 1024 + sum(pauses))
    monkeypatch.setattr(time, "sleep", pauses.append)
    monkeypatch.setattr(os, "urandom", lambda count: b"\xff" * count)

    def function(tx):
        tx.set("a", tx.get("a") + 1)
        if len(pauses) < 20:
            elsewhere(values.set, "a", 0)

    values.transact(function)
    values.transact(lambda tx: tx.get("b"))
    assert pauses == pauses[:1] * 20
    values.transact(function)
    assert len(pauses) == 21


def test_large_values_are_read_in_parts(group):
    values, large = SyncDict(group, bytes), [bytes([n]) * 600_000 for n in range(5)]
    values.commit([], map(Put, "abcde", large))
    assert values.transact(lambda tx: tx.get_many(*"abcde")) == large


def test_a_watch_never_resumes_within_a_transaction(group, values, monkeypatch):
    monkeypatch.setattr(dict_state, "PAGE_MAX", 1)
    values.commit([], [Put("x1", 1), Delete("a"), Put("x2", 1), Put("y", 1)])
    values.set("x3", 1)
    group.restart()
    whole = [("x1", True), ("a", True), ("x2", True), ("y", False), ("x3", False)]
    assert [watched(values, 5, after) for after in (2, 3, 4, 5)] == [whole] * 4
    assert watched(values, 2, 3, "x") == [("x1", True), ("x2", False)]
    assert watched(values, 1, 5, "x") == watched(values, 1, 6) == [("x3", False)]
    monkeypatch.setattr(dict_state, "HISTORY_MAX", 4)
    values.set("z", 1)
    with pytest.raises(HistoryLost):
        watched(values, 1, 4)


def test_transactions_begin_with_the_last_member_and_a_running_watch_sees_them_whole():
    group = Local(DictState)
    values = SyncDict(group, int, timeout=0)
    values.set("a", 5)
    values.set("b", 5)
    group.restart(DictState2)
    for other in ObjectMachine(DictState).describe_program(), None:
        group.settle(other)
        with pytest.raises(Unsupported, match="all members"):
            values.transact(move)
    watch = values.watch(after=0)
    assert [each.has_more for each in islice(watch, 2)] == [False, False]
    group.settle()
    assert not values.commit([Unchanged("b", 1)], [])
    assert values.transact(move) == 0
    assert [each.has_more for each in islice(watch, 2)] == [True, False]


def test_neither_a_transaction_nor_the_upgrade_takes_more_work_in_a_larger_dict():
    def calls(count):
        group = Local(DictState)
        values = SyncDict(group, int)
        for key in ["a", "b", *map(str, range(count))]:
            values.set(key, 5)
        group.restart(DictState2)
        with cProfile.Profile() as profile:
            group.settle()
            values.transact(lambda tx: (tx.items("a"), move(tx)))
        return sum(each.callcount for each in profile.getstats())

    assert calls(1) + 100 > calls(1000)


@pytest.mark.slow
@with_nodes
async def test_concurrent_transactions_on_three_nodes_lose_no_update(nodes):
    dicts = [Dict(each, int, timeout=60) for each in await create(nodes, Dict.machine)]

    async def count(tx):
        up, down = (each or 0 for each in await asyncio.gather(tx.get("up"), tx.get("down")))
        assert up + down == 0
        tx.set("up", up + 1)
        tx.set("down", down - 1)
        return up

    assert sorted(await asyncio.gather(*(each.transact(count) for each in dicts * 10))) == [
        *range(30)
    ]
