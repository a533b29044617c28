"""Replicated classes for the tests, and a replica without a node."""

# ruff: noqa: RUF012

import asyncio
import contextlib
import importlib.util
import sys
import textwrap
import zlib
from dataclasses import dataclass
from decimal import Decimal
from types import SimpleNamespace

import msgspec
import pytest

from rafterd.objects import Async, Method, ObjectMachine, command, query, replicated, version
from rafterd.objects.agreements import Terms
from rafterd.objects.model_json import to_json
from rafterd.objects.models import image_of

PRELUDE = "from dataclasses import dataclass, field\nfrom rafterd.objects import *\n"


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
    """A machine that has started, with a clock that the test sets, and its log."""

    def __init__(self, cls, *, release=None):
        """With `release`, its log begins with the rules of 0.4.0, 0.5.0 or 0.6.0."""
        self.cls, self.machine, self.now, self.log = cls, ObjectMachine(cls), 1000.0, []
        with planning_as(release) if release else contextlib.nullcontext():
            self.settle()

    def __call__(self, method, *args, **kwargs):
        request = method.encode(*args, **kwargs)
        return method.decode(
            self.apply(request) if method.is_command else self.machine.query(request)
        )

    def apply(self, request):
        self.log.append((self.now, request))
        self.machine.set_log_time(self.now)
        return self.machine.apply([request])[0]

    def settle(self, *other_programs):
        """Apply what the machine plans up to now."""
        programs = dict(enumerate([self.machine.describe_program(), *other_programs]))
        while (plan := self.machine.plan_command(programs)) and plan[0] <= self.now:
            self.apply(plan[1])

    def restart(self, cls=None):
        self.cls = cls or self.cls
        self.machine = restored(self.machine, self.cls)

    def replay(self, cls):
        """Restart from the log alone."""
        machine = ObjectMachine(cls)
        for seconds, request in self.log:
            machine.set_log_time(seconds)
            machine.apply([request])
        self.cls, self.machine = cls, machine


@contextlib.contextmanager
def planning_as(release):
    """Have leaders write the agreements of 0.4.0, 0.5.0 or 0.6.0, to get the logs of those."""
    present = Terms._agreement

    def agreement(terms, number, layout, commands, rules):
        if rules and release == 4:
            layout, rules = terms.versions[number].basic_layout, None
            commands = {key for key in commands if "_or_wait#" not in key}
        elif rules:
            is_verified = rules.is_verified and release == 6
            rules = msgspec.structs.replace(rules, is_verified=is_verified, ignores_results=False)
        return present(terms, number, layout, commands, rules)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Terms, "_agreement", agreement)
        patch.setattr(Terms, "plan_current_rules", lambda _: None)
        yield


def as_release_6_stored(model):
    """Return a model as 0.6.0 has stored it: its JSON, then its image in whitespace."""
    text, image = to_json(model).encode(), msgspec.msgpack.encode(image_of(model))
    deflater = zlib.compressobj(wbits=-13, zdict=text[:4096])
    deflated = deflater.compress(image) + deflater.flush()
    blanks = bytes(b" \t\r\n"[each >> at & 3] for each in deflated for at in (6, 4, 2, 0))
    return msgspec.msgpack.encode(text + b"\n" + blanks)


def module_of(text, directory):
    """Import a program from a new file. It takes the place of the one before."""
    path = directory / f"program{len([*directory.glob('program*.py')])}.py"
    path.write_text(PRELUDE + textwrap.dedent(text), "utf-8")
    spec = importlib.util.spec_from_file_location("edited_program", path)
    module = sys.modules["edited_program"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    for each in [*vars(module).values()]:
        if type(each) is type and any(isinstance(one, Method) for one in vars(each).values()):
            replicated(each)
    return module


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


class Local(Replica):
    """A blocking group of one replica."""

    def propose(self, command, **_):
        return self.apply(command)

    def read(self, question, **_):
        return self.machine.query(question)

    def status(self):
        return SimpleNamespace(role="leader")

    def wait_for(self, question, condition, **_):
        answer = self.read(question)
        assert condition(answer), "it would wait for ever"
        return answer
