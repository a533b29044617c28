"""Replicated classes for the tests, and a replica without a node."""

# ruff: noqa: RUF012

import asyncio
from dataclasses import dataclass
from decimal import Decimal

from rafterd.objects import Async, ObjectMachine, command, query, version


class Overdrawn(Exception):
    missing: Decimal

    def __init__(self, account: str, missing: Decimal) -> None:
        super().__init__(f"{account} lacks {missing}")
        self.missing = missing


@dataclass
class Account:
    balance: int
    tags: set[str]


class Bank:
    accounts: dict[str, Account] = {}
    journal: list[str] = []

    @command
    def deposit(self, name: str, amount: int = 1, *, tag: str = "new") -> Account:
        account = self.accounts.setdefault(name, Account(0, set()))
        account.balance += amount
        account.tags.add(tag)
        self.journal.append(name)
        return account

    @command(raises=(Overdrawn, KeyError))
    def transfer(self, source: str, target: str, amount: int) -> None:
        self.deposit(target, amount)
        self.accounts[source].balance -= amount
        if self.accounts[source].balance < 0:
            raise Overdrawn(source, Decimal(-self.accounts[source].balance))

    @query(raises=KeyError)
    def balance(self, name: str) -> int:
        return self.accounts[name].balance

    @query
    def names(self) -> list[str]:
        return list(self.accounts)


class AsyncBank(Bank, Async): ...


class BankWithClose(Bank):
    @command
    def close(self, name: str) -> int:
        return self.accounts.pop(name).balance


@version(2, previous=Bank)
class Bank2(Bank):
    opening_total: int = 0

    def upgrade(self, old: Bank) -> None:
        self.opening_total = sum(each.balance for each in old.accounts.values())

    @query
    def opened_with(self) -> int:
        return self.opening_total


class Replica:
    """A machine that has started, with a clock that the test sets."""

    def __init__(self, cls):
        self.cls, self.machine, self.now = cls, ObjectMachine(cls), 1000.0
        agree(self.machine)

    def __call__(self, method, *args, **kwargs):
        request = method.encode(*args, **kwargs)
        if not method.is_command:
            return method.decode(self.machine.query(request))
        self.machine.set_log_time(self.now)
        return method.decode(self.machine.apply([request])[0])

    def restart(self):
        self.machine = restored(self.machine, self.cls)


def agree(*machines, absent=0):
    """Apply the first machine's plan to all, and return it."""
    programs = [each.describe_program() for each in machines] + [None] * absent
    plan = machines[0].plan_command(dict(enumerate(programs)))
    for each in machines if plan else ():
        each.apply([plan[1]])
    return plan and plan[1]


def restored(machine, cls):
    data, other = b"".join(machine.snapshot().chunks()), ObjectMachine(cls)
    other.restore(data[at : at + 999] for at in range(0, len(data), 999))
    return other


def create(nodes, make, members=(1, 2, 3)):
    return asyncio.gather(*(nodes.open(n, make, members, "create_group") for n in members))
