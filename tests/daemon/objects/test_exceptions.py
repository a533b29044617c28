"""What an exception in a command, a timer or an upgrade costs."""

# ruff: noqa: RUF012

import asyncio
import contextlib
import errno
import gc
import itertools
from types import SimpleNamespace
from typing import ClassVar

import pytest

from rafter_core.slices import finish
from rafterd import GroupError, OutcomeUnknown
from rafterd.objects import command, copies, now, proxy, query, replicated, timer, undo, wake_at
from rafterd.objects.machine import TICK
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.objects.kit import Account, Bank, BankWithClose, Replica, create
from tests.support.waiting import until


class Own(Exception): ...


class Faulty:
    ERRORS: ClassVar[list[BaseException]] = []
    RUNS: ClassVar[list[str]] = []
    items: list[str] = []

    @command
    def add(self, item: str) -> None:
        self.RUNS.append(item)
        self.items.append(item)
        wake_at(now() + 5)
        if self.ERRORS:
            self.extra = 1
            raise self.ERRORS.pop()

    @command(raises=Own, rollback=False)
    def keep(self, item: str) -> None:
        self.items.append(item)
        raise Own

    @query
    def get(self) -> list[str]:
        return self.items

    @timer
    def ring(self) -> None:
        self.add("ring")


@pytest.fixture(autouse=True)
def _no_errors():
    Faulty.ERRORS.clear()
    Faulty.RUNS.clear()


@pytest.mark.parametrize(
    ("error", "arrives", "text"),
    [
        (KeyError("k"), KeyError, "^'k'$"),
        (PermissionError("not yours"), PermissionError, "^not yours$"),
        (RecursionError("deep"), RecursionError, "deep"),
        (ValueError(object()), ValueError, "<object"),
        (Own("why"), GroupError, "^Faulty.add raised Own: why$"),
        (StopIteration(), GroupError, "raised StopIteration"),
        (ExceptionGroup("both", [KeyError()]), GroupError, "raised ExceptionGroup: both"),
    ],
)
def test_an_undeclared_exception_reaches_the_caller_and_is_undone(error, arrives, text):
    call = Replica(Faulty)
    with pytest.raises(Own):
        call(Faulty.keep, "kept")
    Faulty.ERRORS.append(error)
    with pytest.raises(arrives, match=text):
        call(Faulty.add, "lost")
    assert vars(call.machine.state) == {"items": ["kept"]}
    call.now += 10
    call.settle()
    assert call(Faulty.get) == ["kept"]


@pytest.mark.parametrize(
    "error",
    [MemoryError(), ImportError(), UserWarning(), OSError(errno.ENOSPC, "full"), SystemExit()],
)
def test_some_exceptions_stop_the_replica_only_in_a_log_of_release_5(error):
    Faulty.ERRORS += [error] * 2
    with pytest.raises(type(error)):
        Replica(Faulty, release=5).apply(Faulty.add.encode("a"))
    call = Replica(Faulty)
    assert type(error).__name__.encode() in call.apply(Faulty.add.encode("a"))[1]
    assert call(Faulty.get) == []


def test_an_exception_stops_the_replica_in_a_log_of_release_4():
    call = Replica(BankWithClose, release=4)
    request = BankWithClose.close.encode("a")
    with pytest.raises(KeyError):
        call.apply(request)
    call.settle()
    assert call.apply(request)


def test_a_timer_that_raises_is_undone_and_retried_ever_later():
    call, times = Replica(Faulty), []
    call(Faulty.add, "a")
    Faulty.ERRORS += [KeyError()] * 8
    for _ in range(9):
        assert call(Faulty.get) == ["a"]
        call.restart()
        call.now, _ = call.machine.plan_command({})
        times.append(call.now)
        call.apply(TICK)
    assert [b - a for a, b in itertools.pairwise(times)] == [1, 2, 4, 8, 16, 32, 60, 60]
    assert call(Faulty.get) == ["a", "ring"]


def test_a_command_runs_once_unless_another_fails():
    call = Replica(Faulty)
    for item in "abc":
        call(Faulty.add, item)
    assert Faulty.RUNS == ["a", "b", "c"]


def large_bank(count):
    call = Replica(Bank)
    call.machine.state.accounts.update({str(n): Account(1, {"a"}) for n in range(count)})
    call(Bank.deposit, "0")
    return call


def count_steps(call, request):
    return sum(1 for _ in call.machine.apply_in_steps([request]))


@pytest.mark.slow
def test_success_copies_nothing_and_an_undo_takes_short_steps(monkeypatch):
    monkeypatch.setattr(undo, "JOURNAL_SECONDS_MIN", 60)
    call = large_bank(10_000)
    assert [count_steps(call, Bank.transfer.encode(str(n), "0", 1)) for n in range(9)] == [0] * 9
    assert count_steps(call, Bank.transfer.encode("1", "0", 5)) > 50
    assert call(Bank.balance, "0") == 10
    capture = call.machine.snapshot()
    assert count_steps(call, Bank.deposit.encode("0")) > 50
    call.machine.restore(capture.chunks())
    assert call(Bank.balance, "0") == 10


@pytest.mark.slow
def test_the_record_of_commands_is_bounded(monkeypatch):
    # The bound grows with the time that a copy has taken.
    monkeypatch.setattr(copies, "time", SimpleNamespace(perf_counter=lambda: 0.0))
    call = Replica(Bank)
    call.machine.apply([Bank.deposit.encode("a")])
    before = len(gc.get_objects())
    call.machine.apply([Bank.deposit.encode("a")] * 10_000)
    assert len(gc.get_objects()) - before < 5000


@pytest.mark.slow
def test_a_comparison_finds_any_one_record_that_differs():
    one, other = large_bank(3000), large_bank(3000)
    digest = one.machine.digest()
    for name in ("1", "1500", "2999"):
        other.machine.state.accounts[name].tags = {"b"}
        assert other.machine.digest() != digest
        other.machine.state.accounts[name].tags = {"a"}
    assert other.machine.digest() == digest


def test_commands_continue_while_a_state_is_hashed():
    call = large_bank(3000)
    digest, work = call.machine.digest(), finish(call.machine.freeze_for_digest())
    for _ in range(50):
        next(work)
        call(Bank.deposit, "2999")
    assert finish(work) == digest


def test_an_undo_copies_a_flat_container_in_one_step(monkeypatch):
    monkeypatch.setattr(undo, "JOURNAL_SECONDS_MIN", 60)
    call, names = Replica(Bank), [*map(str, range(100_000))]
    call.machine.state.journal += names
    call(Bank.deposit, "a")
    for _ in range(2):
        assert count_steps(call, Bank.transfer.encode("a", "b", 5)) < 5
    assert call.machine.state.journal == [*names, "a"]


@pytest.mark.slow
@with_nodes
async def test_an_exception_shows_in_the_log_the_status_and_a_metric(nodes, caplog):
    groups = await create(nodes, replicated(BankWithClose))
    bank = proxy(BankWithClose, groups[0], timeout=30)
    with pytest.raises(KeyError, match="nobody"):
        await bank.close("nobody")
    assert (await bank.deposit("a")).balance == 1
    await until(lambda: all(nodes[n].metrics()["undeclared_exceptions_total"] for n in (1, 2, 3)))
    assert len((await groups[0].check()).equal) == 1
    for group in groups:
        assert "BankWithClose.close raised \"KeyError: 'nobody'\"" in group.status().warning
    assert "undeclared exception group=1" in caplog.text
    assert "self.accounts.pop(name)" in caplog.text


@pytest.mark.slow
@with_nodes
async def test_a_replica_that_alone_raises_stops(nodes):
    groups = await create(nodes, replicated(Faulty))
    await proxy(Faulty, groups[0], timeout=30).get()
    Faulty.ERRORS.append(KeyError())
    with contextlib.suppress(OutcomeUnknown):  # if this node's replica stops
        Faulty.add.decode(await groups[0].propose(Faulty.add.encode("a"), timeout=30))
    await until(lambda: any("not on the majority" in each.status().failure for each in groups))
    (stopped,) = [n for n, each in enumerate(groups, 1) if each.status().failure]
    assert nodes[stopped].metrics()["undeclared_exceptions_total"] == 1
    rebuilt = await nodes[stopped].rebuild_group(1)
    assert (await proxy(Faulty, rebuilt, timeout=30).get())[0] == "a"


class Large:
    rows: list[list[int]] = []

    @command
    def grow(self, count: int) -> None:
        self.rows += [[n] for n in range(count)]

    @command
    def fail(self) -> None:
        self.rows.clear()
        raise KeyError

    @command
    def spoil(self) -> None:
        self.rows.append((1,))  # type: ignore[arg-type]

    @query
    def size(self) -> int:
        return len(self.rows)


@pytest.mark.slow
@with_nodes
async def test_no_read_sees_a_command_that_is_being_undone(nodes):
    (group,) = await create(nodes, replicated(Large), (1,))
    large, local = (proxy(Large, group, timeout=30, stale=each) for each in (False, True))
    await large.grow(20_000)
    await group.snapshot()
    failing = asyncio.gather(large.fail(), large.fail(), return_exceptions=True)
    while not failing.done():
        assert await asyncio.gather(local.size(), large.size()) == [20_000] * 2
    assert [*map(type, await failing)] == [KeyError] * 2


@with_nodes
async def test_a_snapshot_that_fails_names_the_attribute_in_the_status(nodes):
    (group,) = await create(nodes, replicated(Large), (1,))
    large = proxy(Large, group, timeout=30)
    await large.grow(1)
    await large.spoil()
    with pytest.raises(GroupError, match="a tuple would become a list"):
        await group.snapshot()
    assert "Large.rows cannot be stored" in group.status().warning
