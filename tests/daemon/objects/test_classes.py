"""Replicated classes on machines without a node."""

# ruff: noqa: RUF012

import base64
import collections
import logging
import re
import zlib
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, ClassVar

import msgspec
import pytest

from rafterd import GroupError
from rafterd.objects import (
    InvalidArgument,
    ObjectMachine,
    Unsupported,
    command,
    now,
    query,
    replicated,
    version,
)
from rafterd.objects.agreements import VersionError
from tests.daemon.objects.kit import (
    Account,
    Bank,
    Bank2,
    BankWithClose,
    Overdrawn,
    Replica,
    agree,
    restored,
)

DEPOSIT, CLOSE = Bank.deposit.encode("a"), BankWithClose.close.encode("a")


def test_a_result_is_not_changed_by_later_commands_of_its_batch():
    replies = Replica(Bank).machine.apply([DEPOSIT, DEPOSIT])
    assert [*map(Bank.deposit.decode, replies)] == [Account(1, {"new"}), Account(2, {"new"})]


def test_a_declared_exception_reaches_the_caller_and_undoes_the_command():
    bank = Replica(Bank)
    bank(Bank.deposit, "a", 5, tag="x")
    with pytest.raises(Overdrawn, match=r"^a lacks 2$") as raised:
        bank(Bank.transfer, "a", "b", amount=7)
    assert raised.value.missing == Decimal(2)
    with pytest.raises(KeyError, match="b"):
        bank(Bank.balance, "b")
    assert vars(bank.machine.state) == {"accounts": {"a": Account(5, {"x"})}, "journal": ["a"]}


def test_wrong_arguments_and_requests_are_refused():
    with pytest.raises(InvalidArgument, match=r"Bank.deposit.*Expected `int`, got `str`.*`amount`"):
        Bank.deposit.encode("a", "5")
    with pytest.raises(InvalidArgument, match="missing a required argument"):
        Bank.deposit.encode()
    for reply in Replica(Bank).machine.apply([b"", b"junk", DEPOSIT[:-4] + b"\x01"]):
        with pytest.raises(InvalidArgument):
            Bank.deposit.decode(reply)


def test_a_snapshot_is_frozen_and_keeps_the_order_of_dicts():
    bank, names = Replica(Bank), [str(each) for each in range(300, 0, -1)]
    for name in names:
        bank(Bank.deposit, name)
    capture, digest, other = bank.machine.snapshot(), bank.machine.digest(), Replica(Bank)
    bank(Bank.deposit, "1")
    other.machine.restore(capture.chunks())
    assert other(Bank.names) == other.machine.state.journal == names
    assert other.machine.digest() == digest != bank.machine.digest()


class Loose:
    count: int = 0
    extra: dict[str, Any] = {}
    lists: list[list[int]] = []

    @command
    def odd(self, is_encodable: bool) -> int:
        return "text" if is_encodable else object()  # type: ignore[return-value]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("count", None),
        ("extra", {"a": (1, 2)}),
        ("extra", collections.OrderedDict()),
        ("other", 1),
    ],
)
def test_no_snapshot_is_taken_of_a_state_that_it_would_lose_or_change(name, value):
    machine = Replica(Loose).machine
    setattr(machine.state, name, value)
    with pytest.raises(TypeError, match=f"Loose.{name} "):
        restored(machine, Loose)


def test_the_simulator_is_told_of_an_object_in_two_places_only_if_a_snapshot_separates_it():
    machine = Replica(Loose).machine
    machine.state.lists = [[1]] * 2
    machine.comparable()
    machine = Replica(Loose, release=4).machine
    machine.state.lists = [[1]] * 2
    with pytest.raises(ValueError, match="two places"):
        machine.comparable()


@pytest.mark.parametrize("is_encodable", [True, False])
def test_a_wrong_result_says_that_the_command_was_executed(is_encodable):
    with pytest.raises(GroupError, match="was executed"):
        Replica(Loose)(Loose.odd, is_encodable)


def pay_owner(self) -> None:
    self.owner.balance += 1


def tag_owner(self) -> None:
    self.owner.tags.add("new")


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({"total": 0}, "total is not declared"),
        ({"waiting": collections.deque()}, "waiting is not declared"),
        ({"owner": Account(0, set()), "pay": command(pay_owner)}, "owner is not declared"),
        ({"owner": Account(0, set()), "tag": command(tag_owner)}, "owner is not declared"),
        ({"__init__": lambda self: setattr(self, "cache", {})}, "cache is not declared"),
        ({"__annotations__": {"total": int}}, "no initial value"),
        ({"__annotations__": {"line": collections.deque[int]}}, "line cannot be encoded"),
        ({"__init__": lambda self, size: None}, "without arguments"),
        ({"deposit": lambda self: None}, "mark it as well"),
    ],
)
def test_a_class_that_cannot_be_replicated_is_refused_at_once(body, message):
    with pytest.raises(TypeError, match=message):
        replicated(type("Faulty", (Bank,), body))


def test_an_undeclared_record_is_a_constant_until_it_changes():
    class Shop:
        terms = Account(3, set())
        rates = collections.ChainMap({"a": 2})
        total: int = 0

        @command
        def sell(self, name: str) -> int:
            self.total += self.terms.balance * self.rates.get(name, 1)
            return self.total

    call = Replica(Shop)
    call.restart()
    assert call(Shop.sell, "a") == 6
    Shop.terms.tags.add("changed")
    with pytest.raises(TypeError, match=r"Shop\.terms is not declared"):
        call.restart()


def test_a_class_may_have_a_logger_and_a_pattern():
    body = {"log": logging.getLogger(__name__), "word": re.compile("a")}
    assert Replica(type("Noisy", (Bank,), body))(Bank.deposit, "a").balance == 1


def test_plain_instances_share_no_state_with_each_other_or_with_a_group():
    class Child(Bank):
        limits: dict[str, list[int]] = {"a": []}
        SHARED: ClassVar[list[int]] = []

    one = Child()
    one.deposit("a")
    one.limits["a"].append(1)
    assert vars(Child()) == {"accounts": {}, "journal": [], "limits": {"a": []}}
    assert Replica(Bank)(Bank.names) == []


@dataclass(slots=True)
class Slotted:
    items: list[int] = field(default_factory=list)

    @command
    def add(self, divisor: int) -> None:
        self.items.append(0)
        self.items.append(1 // divisor)


class Structured(msgspec.Struct):
    items: list[int] = []
    add = Slotted.add


@pytest.mark.parametrize("cls", [Slotted, Structured])
def test_the_class_may_be_a_record_with_slots(cls):
    call = Replica(cls)
    call(cls.add, 1)
    with pytest.raises(ZeroDivisionError):
        call(cls.add, 0)
    call.restart()
    assert call.machine.state == cls([0, 1])


def test_methods_must_be_plain_and_time_needs_a_group():
    async def waits(self): ...

    for function in (waits, lambda self, *rest: None, KeyError):
        for mark in (command, query):
            with pytest.raises(TypeError):
                mark(function)
    with pytest.raises(RuntimeError, match="within a command"):
        now()


def refuses(machine, request):
    try:
        BankWithClose.close.decode(machine.apply([request])[0])
    except Unsupported:
        return True
    return False


def test_a_new_command_waits_for_all_members_and_can_be_rolled_back_until_it_is_used():
    new, old = ObjectMachine(BankWithClose), ObjectMachine(Bank)
    agree(new, old)
    assert new.apply([DEPOSIT, CLOSE]) == old.apply([DEPOSIT, CLOSE])
    assert refuses(new, CLOSE)
    assert agree(new, absent=1) is None
    late = agree(new, restored(old, BankWithClose))
    assert agree(new, restored(new, Bank))
    new.apply([late])
    assert refuses(new, CLOSE)
    agree(new)
    rolled_back = restored(new, Bank)
    assert not refuses(new, CLOSE)
    with pytest.raises(VersionError, match="has executed `close`"):
        rolled_back.apply([CLOSE])
    with pytest.raises(VersionError, match="has executed `close`"):
        restored(new, Bank)
    assert agree(new, ObjectMachine(Bank)) is None


def test_a_new_layout_waits_for_all_members_and_is_never_misread():
    new, old = ObjectMachine(Bank2), ObjectMachine(Bank)
    agree(new, old)
    assert new.apply([DEPOSIT]) == old.apply([DEPOSIT])
    assert agree(new, old) is agree(new, absent=1) is None
    assert restored(new, Bank).digest() == new.digest() == old.digest()
    upgrade = agree(new, restored(old, Bank2))
    assert (new.query("version"), new.state.opening_total, new.state.journal) == (2, 1, ["a"])
    for read in (lambda: old.apply([upgrade]), lambda: restored(new, Bank)):
        with pytest.raises(VersionError, match="has version 2"):
            read()


def test_a_group_that_starts_without_a_member_uses_no_version_that_it_may_lack():
    new, late, complete = ObjectMachine(Bank2), ObjectMachine(Bank), ObjectMachine(Bank2)
    late.apply([agree(new, ObjectMachine(Bank2), absent=1)])
    assert new.apply([DEPOSIT]) == late.apply([DEPOSIT])
    assert (agree(new, late), new.query("version")) == (None, 1)
    agree(complete, ObjectMachine(Bank2))
    assert (new.query("version"), complete.query("version")) == (1, 2)


def test_a_changed_layout_needs_a_version_and_a_lost_attribute_an_upgrade():
    changed = type("Changed", (Bank,), {"__annotations__": {"journal": list[bytes]}})
    with pytest.raises(VersionError, match=r"`journal` is list\[str\].*@version\(2"):
        restored(Replica(Bank).machine, changed)
    with pytest.raises(TypeError, match="define `upgrade"):
        replicated(version(2, previous=Bank)(type("Next", (changed,), {})))


def test_the_stored_form_of_a_class_does_not_change():
    snapshot = bytes.fromhex(
        "a50000000000000095af7261667465722d6f626a6563742d3194010182a86163636f756e7473d92b64696374"
        "5b7374722c7265636f72645b62616c616e63653a696e742c746167733a7365745b7374725d5d5da76a6f7572"
        "6e616ca96c6973745b7374725d92b06465706f736974236431333637303839b17472616e7366657223356362"
        "336131643891b06465706f736974236431333637303839cb408f400000000000cb7ff0000000000000230000"
        "000000000092a86163636f756e7473c41781a16182a762616c616e636501a47461677391a36e65770e000000"
        "0000000092a76a6f75726e616cc40391a161"
    )
    bank = Replica(Bank)
    bank.machine.restore([snapshot])
    (reply,) = bank.machine.apply(
        [bytes.fromhex("92b06465706f73697423643133363730383993a16101a36e6577")]
    )
    assert Bank.deposit.decode(reply) == Account(2, {"new"})


def test_a_log_of_release_5_gives_its_snapshot_and_no_digest():
    stored = base64.b64decode(
        "eNrtkj1v01AUhpOgio0JCcGUOhtNgz/i+GMqv6A/oIqs43uPI1eOHd17TYeoQiDEiuoW9qiUFAnRMvAHUDplYAV+"
        "BTsL1/FHK8rQFYl7J7/P8Tmv7nmzw2y59WqrkZ+L5rfsBEYM8ajRfHEKhCRpLPj3DRoSscMF6zIkCaM7PkQQE3TD"
        "WHQFjLjLccWHw+F8N0lZDNH7KOSFNl9nEAhkn6HNMELg2F59t9Vev6e+W2dphPxH05kqJKGouFPlcTG453kPPU9x"
        "Fc2yVKLaqHRrVDqQ0HAI8U1NvwJzS5LAQDNs0DVJtp8gowz24rqn7w9UY+BYf8AwDkUx0zFM3TCo5Byj4G9eVnr1"
        "SBL1EUw1sPQKUZwkPBSS2GZfGiFORco3yt2b6Jh9qIlgEPMAmUSO7Vggr7LfVSYsGTEYSxVtqoFl2vKHlCNVXHU/"
        "Oy8ndahmDCzVdj5VbTom8Q3QqH255MWD6/WHM1g7jnHvStX97HoTWTbzb1+0FtPWqqjx5qxY7Wbi7yIRm/pR839u"
        "/pHc6DfLzQ1q6tAsn/4scvHyhEAU8dZpkgqSjJF//fV6rj8aHt/9KMIxMi+AMEoZ8sZ5OpEGKV4qZ5XCZWZiypeN"
        "8nwIuZfGMjEiQvqlU6pZHbfFvWczeD4vN7z2Nt/mQZ7qO1VplbHFrYMZ/Aa+FqpK"
    )
    bank = Replica(Bank)
    bank.log, snapshot = msgspec.msgpack.decode(zlib.decompress(stored))
    bank.replay(Bank)
    assert b"".join(bank.machine.snapshot().chunks()) == snapshot
    assert not bank.machine.shares_digest(), "a peer with 0.8.0 computes another"
    bank.restart()
    bank.settle()
    assert bank(Bank.deposit, "a").balance == 6
    assert bank.machine.shares_digest()
