"""Objects under simulated faults. The checker sees only the calls and results of real clients."""

import asyncio
import itertools
import time
from collections import defaultdict

import pytest

from rafterd import NotExecuted, OutcomeUnknown
from rafterd.objects import Dict, DictState, Locks, Queue, locks, replicated
from rafterd.testing import ALL, simulate
from rafterd.testing.run import COMMANDS, Run
from tests.daemon.objects.kit import Bank
from tests.daemon.objects.numbered_group import NumberedGroup
from tests.linear.history import Operation, Outcome
from tests.linear.lease_model import Lease
from tests.linear.member_models import Queue as QueueModel
from tests.linear.models import Register
from tests.linear.search import Verdict, search
from tests.support.scale import scaled

FOREVER = 1e8
TIMEOUT = 2.0


class Clients(Run):
    """A run in which `step` makes the calls."""

    stale = False

    def __init__(self, seed):
        super().__init__(seed, self.make, None, None, 3, ALL)
        self.history, self.numbers, self.clock = [], itertools.count(1), itertools.count()
        self.leases, self.tokens, self.deliveries, self.acknowledged = [], [], [], []

    async def _work(self, host, group):
        group = NumberedGroup(group, self.numbers, self.stale)
        while self._proposed < 2 * COMMANDS and host.node <= 3:
            await asyncio.sleep(self._draw.uniform(0.01, 0.2))
            self._proposed += 2
            host.calls += 1
            await asyncio.gather(*(self.attempt(group, b"%d" % next(self.numbers)) for _ in "ab"))
            host.calls -= 1
            self._seen = len(self._ledger.commands)

    async def attempt(self, group, value):
        try:  # noqa: SIM105 - TimeoutError is an answer
            await self.step(group, value, self._draw)
        except (NotExecuted, OutcomeUnknown, TimeoutError):
            pass

    async def record(self, key, kind, arguments, call, seen=lambda result: result):
        at, invoked = len(self.history), next(self.clock)
        fields = at, key, kind, arguments
        self.history.append(Operation(*fields, None, invoked, None, Outcome.UNKNOWN))
        try:
            result = await call
        except TimeoutError:
            result = None
        except NotExecuted:
            self.history[at] = Operation(*fields, None, invoked, next(self.clock), Outcome.FAILED)
            raise
        self.history[at] = Operation(*fields, seen(result), invoked, next(self.clock), Outcome.OK)
        return result

    def verdicts(self):
        self.run()
        by_key = defaultdict(list)
        for operation in self.history:
            by_key[operation.key].append(operation)
        assert sum(each.outcome is Outcome.OK for each in self.history) > 15
        return {search(by_key[key], model, 10**6).verdict for key, model in self.models.items()}


class DictClients(Clients):
    make, models = staticmethod(Dict.machine), {"plain": Register(), "brief": Lease()}

    async def step(self, group, value, draw):
        values, record = Dict(group, bytes, timeout=TIMEOUT), self.record
        match draw.randrange(6):
            case 0 | 1:
                await record("plain", "write", (value,), values.set("plain", value), lambda _: None)
            case 2:
                await record("plain", "delete", (), values.delete("plain"))
            case 3:
                call = values.compare_and_set("brief", None, value, ttl=0.3)
                await record("brief", "acquire", (value,), call)
                await record("brief", "read_holder", (), values.get("brief"))
            case _:
                old = await record("plain", "read", (), values.get("plain"))
                await record(
                    "plain", "cas", (old, value), values.compare_and_set("plain", old, value)
                )


class LockClients(Clients):
    make, models = staticmethod(Locks.machine), {"long": Register()}

    async def step(self, group, value, draw):
        client = Locks(group, timeout=TIMEOUT)
        if draw.random() < 0.3:
            earlier = [*self.tokens]
            self.tokens.append((await client.acquire("brief", ttl=0.2, timeout=0)).token)
            assert self.tokens[-1] > max(earlier, default=0)
        elif self.leases and draw.random() < 0.5:
            owner, lease = draw.choice(self.leases[-2:])
            await self.record("long", "cas", (owner, None), client.release(lease), bool)
        else:
            call = client.acquire("long", ttl=FOREVER, timeout=0)
            if lease := await self.record("long", "cas", (None, value), call, bool):
                self.leases.append((value, lease))


class QueueClients(Clients):
    make, models = staticmethod(Queue.machine), {"queue": QueueModel()}

    async def step(self, group, value, draw):
        queue = Queue(group, bytes, timeout=TIMEOUT)
        if draw.random() < 0.45:
            await self.record("queue", "push", (value,), queue.put(value), lambda _: None)
            return
        call = queue.get(ack_within=FOREVER, timeout=0)
        if message := await self.record("queue", "pop", (), call, lambda m: m and m.value):
            assert await queue.ack(message)


class RedeliveryClients(Clients):
    make = staticmethod(Queue.machine)

    async def step(self, group, value, draw):
        queue = Queue(group, bytes, timeout=TIMEOUT)
        if draw.random() < 0.3:
            self.tokens.append(await queue.put(value))
            return
        message = await queue.get(ack_within=0.15, timeout=0)
        self.deliveries.append(message)
        await asyncio.sleep(draw.uniform(0, 0.3))
        if await queue.ack(message):
            self.acknowledged.append(message.id)


@pytest.fixture(autouse=True)
def _virtual_leases(monkeypatch):
    monkeypatch.setattr(locks, "elapsed_seconds", lambda: time.monotonic())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(1, 12)))
@pytest.mark.parametrize("clients", [DictClients, LockClients, QueueClients])
def test_the_ready_types_are_linearizable_under_faults(clients, seed):
    assert clients(seed).verdicts() == {Verdict.OK}


@pytest.mark.long
def test_the_check_finds_stale_reads():
    stale = type("Stale", (DictClients,), {"stale": True})
    assert any(Verdict.VIOLATION in stale(seed).verdicts() for seed in range(12))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(scaled(1, 6)))
def test_a_redelivered_message_is_acknowledged_once(seed):
    run = RedeliveryClients(seed)
    run.run()
    assert any(message.attempt > 1 for message in run.deliveries)
    assert len({*run.deliveries}) == len(run.deliveries)
    assert len({*run.acknowledged}) == len(run.acknowledged) > 0


def bank_command(random):
    source, target = random.sample("abc", 2)
    if random.random() < 0.4:
        return Bank.deposit.encode(source, 3, tag=target)
    return Bank.transfer.encode(source, target, random.randint(1, 9))


@pytest.mark.long
def test_a_class_with_sets_and_exceptions_passes_the_simulation():
    def check(history):
        deposits = sum(b"deposit#" in each[:12] for each in history.commands)
        balances = [each.balance for each in history.machine.state.accounts.values()]
        assert (sum(balances), min(balances) >= 0) == (3 * deposits, True)

    simulate(
        replicated(Bank), bank_command, seeds=range(scaled(1, 6)), check=check,
        questions=lambda _: Bank.names.encode(),
    )  # fmt: skip


@pytest.mark.long
def test_expiry_is_replayed_with_the_time_of_the_log():
    def command(random):
        return DictState.set.encode(random.choice("abcdef"), b"", random.uniform(0.01, 0.5))

    def check(history):
        assert any(is_expired for _, _, is_expired in history.machine.state.history.values())

    simulate(Dict.machine, command, seeds=range(scaled(1, 6)), check=check)
