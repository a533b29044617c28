"""A bank in a dict keeps its total through concurrent transactions and simulated faults."""

import asyncio
import contextlib
import itertools

import pytest

from rafterd import NotExecuted, OutcomeUnknown
from rafterd.objects import Dict, Equals, Put, transactions
from rafterd.testing import ALL
from rafterd.testing.run import COMMANDS, Run
from tests.daemon.objects.numbered_group import NumberedGroup
from tests.support.scale import scaled

ACCOUNTS = [f"account/{name}" for name in "abcde"]
TOTAL = 100


class LossyGroup(NumberedGroup):
    """Loses some replies, as a client's socket does when its node crashes."""

    async def propose(self, command, **options):
        reply = await super().propose(command, **options)
        if next(self.numbers) % 7 == 0:
            raise OutcomeUnknown
        return reply


class Bank(Run):
    """Empty accounts are deleted. Each transfer also counts itself, under `done/`."""

    def __init__(self, seed):
        super().__init__(seed, Dict.machine, None, None, 3, ALL)
        self.numbers, self.acknowledged, self.wrong, self.audits = (
            itertools.count(1),
            set(),
            set(),
            0,
        )

    async def _work(self, host, group):
        if host.node > 3:
            return
        bank = Dict(LossyGroup(group, self.numbers, False), int, timeout=0.5)
        host.calls += 1
        await answered(
            bank.commit, [Equals("open", None)], [Put("open", 1), Put(ACCOUNTS[0], TOTAL)]
        )
        self._seen = 1  # the faults begin
        while self._proposed < COMMANDS:
            self._proposed += 4
            await asyncio.gather(self.transfer(bank), self.transfer(bank), self.audit(bank))
        await self.audit(bank)
        host.calls -= 1

    async def transfer(self, bank):
        name, (source, target) = f"done/{next(self.numbers)}", self._draw.sample(ACCOUNTS, 2)

        async def move(tx):
            has, other = await tx.get(source) or 0, await tx.get(target) or 0
            tx.set(name, (await tx.get(name) or 0) + 1)
            amount = min(has, self._draw.randint(1, 40))
            for account, balance in (source, has - amount), (target, other + amount):
                if balance:
                    tx.set(account, balance)
                else:
                    tx.delete(account)

        await answered(bank.transact, move, idempotency_key=name, idempotency_ttl=1e6)
        self.acknowledged.add(name)

    async def audit(self, bank):
        earlier = {*self.acknowledged}

        async def add_up(tx):
            first = await tx.get(ACCOUNTS[0]) or 0
            if sum((await tx.items("account/") | {ACCOUNTS[0]: first}).values()) != TOTAL:
                self.wrong.add("total")

        await answered(bank.transact, add_up)
        done = await answered(bank.items, "done/")
        if earlier - done.keys():
            self.wrong.add("lost")
        if {*done.values()} - {1}:
            self.wrong.add("repeated")
        self.audits += 1

    def findings(self):
        assert self.run().faults
        assert min(len(self.acknowledged), self.audits) > 5
        return self.wrong


async def answered(call, *args, **options):
    while True:
        with contextlib.suppress(NotExecuted, OutcomeUnknown):
            return await call(*args, **options)
        await asyncio.sleep(0.05)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(1, 6)))
def test_the_bank_keeps_its_total_and_each_transfer_takes_effect_once(seed):
    assert Bank(seed).findings() == set()


@pytest.mark.long
@pytest.mark.parametrize(
    ("finding", "spoil"),
    [
        ("total", lambda checks, *rest: (checks[1:] or checks, *rest)),
        ("repeated", lambda checks, writes, _, kept: (checks, writes, None, kept)),
    ],
)
def test_the_bank_notices_a_missing_condition_or_idempotency_key(monkeypatch, finding, spoil):
    send = transactions._send
    monkeypatch.setattr(transactions, "_send", lambda client, *rest: send(client, *spoil(*rest)))
    assert any(finding in Bank(seed).findings() for seed in range(4))
