"""Which edits of a class its group accepts."""

import re
import subprocess
import sys
from unittest.mock import AsyncMock

import pytest

from rafter_core import Membership
from rafterd import GroupFailed
from rafterd.library.api.class_upkeep import ClassUpkeep
from rafterd.library.api.machine import RELEASE
from rafterd.objects import Unsupported, proxy, replicated
from rafterd.objects.agreements import VersionError
from rafterd.objects.classes import version_of
from rafterd.objects.machine import TICK
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.objects.kit import PRELUDE, Replica, create, module_of, restored
from tests.support.waiting import until

TILL = """
import functools
FEE = 1
LIMIT = FEE * 1000

def rounded(amount, step=1):
    return amount // step * step

def checked(function):
    @functools.wraps(function)
    def call(self, amount):
        return function(self, abs(amount))
    return call

@dataclass
class Entry:
    amount: int
    count: int = 1

    def total(self):
        return self.amount * self.count

class Till:
    BONUS = 0
    entries: list[Entry] = []
    total: int = 0

    @command
    def pay(self, amount: int) -> int:
        self.entries.append(Entry(rounded(min(amount, LIMIT)) - FEE))
        self.book(self.entries[-1].total())
        return {"sum": self.current()}.get("sum")

    @checked
    def book(self, amount):
        self.total += amount + Till.BONUS

    @command
    def add(self, entry: Entry) -> None:
        self.entries.append(entry)

    @query
    def current(self) -> int:
        return self.total

    @query
    def get(self) -> str:
        return f"{self.total:>{3}} in all"

    @timer
    def close(self):
        self.entries.clear()
"""


@pytest.fixture
def edited(tmp_path):
    def edit(*pairs, name="Till"):
        text = TILL
        for old, new in pairs:
            assert old in text
            text = text.replace(old, new, 1)
        return getattr(module_of(text, tmp_path), name)

    return edit


@pytest.fixture
def _abrupt_closes(monkeypatch):
    monkeypatch.setattr(ClassUpkeep, "save", AsyncMock())


@pytest.fixture
def till(edited):
    call = Replica(edited())
    assert call(call.cls.pay, 100) == 99
    return call


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "part"),
    [
        ("- FEE", "- 5", "self.pay"),
        ("FEE = 1", "FEE = 5", "FEE"),
        ("1000", "10", "LIMIT"),
        ("step=1", "step=10", "rounded"),
        ("abs(amount)", "-amount", "self.book"),
        ("self.total +=", "self.total -=", "self.book"),
        ("BONUS = 0", "BONUS = 1", "self.BONUS"),
        ("count: int = 1", "count: int = 2", "Entry.count"),
        ("amount * self", "amount + self", "Entry.total"),
        ("total: int = 0", "total: int = 7", "self.total"),
        ("return self.total", "return -self.total", "self.current"),
        (".clear()", ".pop()", "@timer"),
        ("@timer", "", "@timer"),
    ],
)
def test_an_edit_of_code_that_the_group_has_used_is_refused(till, edited, old, new, part):
    for restart in (till.replay, till.restart):
        with pytest.raises(VersionError, match=rf"edited in `{part}` since.*@version\(2.*@same_as"):
            restart(edited((old, new)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("-> int:\n", '-> int:\n        """Pay."""\n\n        # a comment\n'),
        ('{"sum": self.current()}', "({\n'sum' : (self.current()),\n})"),
        ("book(self, amount)", "book(self, amount: int) -> None"),
        ("@command", "@command(raises=KeyError)"),
        ("in all", "so far"),
        ("self.entries.append(entry)", "self.entries.insert(0, entry)"),
        ("def close", "def finish"),
        ("import functools", "import functools\nUNUSED = 3"),
    ],
)
def test_other_edits_are_free(till, edited, old, new):
    for restart in (till.replay, till.restart):
        restart(edited((old, new)))
        till.settle()
    assert till(till.cls.pay, 2) == 100


def test_the_error_has_what_declares_one_edit_harmless(till, edited):
    edit, original = ("- FEE", "+ -FEE"), till.cls
    with pytest.raises(VersionError) as refused:
        till.replay(edited(edit))
    mark = "class Till", re.search(r"@same_as\(.*\)", str(refused.value))[0] + "\nclass Till"
    till.replay(edited(edit, mark))
    till.settle()
    assert till(till.cls.pay, 2) == 100
    with pytest.raises(VersionError, match=r"self\.pay"):
        till.restart(edited(("- FEE", "- 5"), mark))
    till.restart(original)


def test_an_unused_command_is_disabled_while_the_members_differ_in_it(till, edited):
    other = Replica(edited(("append(entry)", "insert(0, entry)")))
    till.settle(other.machine.describe_program())
    with pytest.raises(Unsupported):
        till(till.cls.add, {"amount": 1})
    assert not till.machine.accepts_program(
        Replica(edited(("- FEE", "- 5"))).machine.describe_program()
    )
    till.replay(other.cls)
    till.settle()
    till(till.cls.add, {"amount": 1})
    assert till.machine.state.entries[0].amount == 1


def test_an_upgrade_that_raises_leaves_the_old_version_until_it_is_mended(till, edited):
    def upgrade(body):
        text = f"""self.entries.clear()
@version(2, previous=Till)
class Next(Till):
    def upgrade(self, old):
        old.total = 0
        self.total = {body}
"""
        return edited(("self.entries.clear()", text), name="Next")

    till.replay(upgrade("1 // 0"))
    till.settle()
    assert (till.machine.query("version"), till(till.cls.pay, 2)) == (1, 100)
    till.replay(upgrade("len(old.entries)"))
    till.now += 1
    till.settle()
    till.replay(till.cls)
    assert (till.machine.query("version"), till(till.cls.current)) == (2, 2)
    with pytest.raises(VersionError, match=r"edited in `self\.upgrade`"):
        till.replay(upgrade("5"))


NOTE = "count: int = 1", "count: int = 1\n    notes: list[str] = field(default_factory=list)"
OPENED = "total: int = 0", "total: int = 0\n    opened: int = 9"


def test_fields_with_defaults_are_added_without_a_version(till, edited):
    till(till.cls.add, {"amount": 1})
    old, digest, program = till.cls, till.machine.digest(), till.machine.describe_program()
    for restart in (till.replay, till.restart):
        restart(edited(NOTE, OPENED))
        till.settle(program)
        assert till.machine.digest() == digest
    with pytest.raises(Unsupported):
        till(till.cls.add, {"amount": 2, "notes": ["early"]})
    till.settle()
    till(till.cls.add, {"amount": 3, "notes": ["late"]})
    till(old.add, {"amount": 4})
    for restart in (till.replay, till.restart):
        restart(till.cls)
        assert [each.notes for each in till.machine.state.entries] == [[], [], ["late"], []]
        assert till.machine.state.opened == 9
    with pytest.raises(VersionError, match="`entries` is"):
        till.restart(old)


@pytest.mark.parametrize("field", ["amount: int\n    tax: int", "amount: int\n    tax: int = 0"])
def test_a_field_without_a_default_or_before_others_needs_a_version(till, edited, field):
    with pytest.raises(VersionError, match=r"`entries` is.*@version\(2"):
        till.restart(edited(("amount: int", field)))


@pytest.mark.slow
@with_nodes
async def test_a_command_with_an_added_field_works_throughout_the_rollout(nodes, edited):
    old, new = edited(), edited(NOTE)
    groups = await create(nodes, replicated(old))
    await proxy(old, groups[0], timeout=30).add({"amount": 0})
    for node in (1, 2, 3):
        await nodes.stop(node)
        group = await nodes.open(node, replicated(new), how="create_group")
        await proxy(new, group, timeout=30).add({"amount": node})
        assert len((await group.check()).equal) == 1
    await proxy(new, group, timeout=30).add({"amount": 4, "notes": ["a"]})


def test_a_lazy_global_is_not_evaluated(edited):
    lazy = "FEE = 1\nLAZY = type('Lazy', (), {'__class__': property(lambda _: 1 / 0)})()"
    call = Replica(edited(("FEE = 1", lazy), ("- FEE", "- (LAZY and FEE)")))
    assert call(call.cls.pay, 100) == 99


def test_the_stored_hashes_of_code_do_not_change(edited):
    assert version_of(edited()).code_hash == "095c38c0"


@pytest.mark.slow
def test_a_program_without_source_is_compared_by_its_bytecode():
    def code(text):
        program = f"{PRELUDE}{text}\nfrom rafterd.objects.classes import version_of as v"
        command = [sys.executable, "-c", f"{program}\nprint(v(Till).code)"]
        return subprocess.run(command, capture_output=True, check=True).stdout

    assert code(TILL) == code(TILL.replace("\n\n", "\n")) != code(TILL.replace("- FEE", "- 5"))


@pytest.mark.slow
@pytest.mark.usefixtures("_abrupt_closes")
@with_nodes
async def test_an_edited_node_refuses_to_open_the_group(nodes, edited):
    cls = edited()
    (group,) = await create(nodes, replicated(cls), (1,))
    for _ in range(2):
        await proxy(cls, group, timeout=30).pay(100)
    await nodes.stop(1)
    with pytest.raises(GroupFailed, match=r"^group 1: Till was edited in `FEE`"):
        await create(nodes, replicated(edited(("FEE = 1", "FEE = 5"))), (1,))
    await nodes.stop(1)
    (group,) = await create(nodes, replicated(cls), (1,))
    assert await proxy(cls, group, timeout=30).current() == 198


@pytest.mark.slow
@pytest.mark.usefixtures("_abrupt_closes")
@with_nodes
async def test_an_edit_is_explained_and_harms_no_snapshot_once_the_log_is_compacted(nodes, edited):
    cls = edited()
    (group,) = await create(nodes, replicated(cls), (1,))
    for _ in range(3):
        await proxy(cls, group, timeout=30).pay(100)
        await group.snapshot()
    log = nodes[1].runtime.host.store.group_log(1, Membership((1,)))
    await until(lambda: log.first_index() > 1)
    await group.propose(TICK, timeout=30)  # syncs the compaction
    await nodes.stop(1)
    with pytest.raises(GroupFailed, match=r"^group 1: Till was edited in `FEE`"):
        await create(nodes, replicated(edited(("FEE = 1", "FEE = 5"))), (1,))
    group = await nodes[1].create_group(1, replicated(cls))
    assert await proxy(cls, group, timeout=30).current() == 297


@pytest.mark.slow
@with_nodes
async def test_the_only_member_accepts_edits_after_an_orderly_close(nodes, edited):
    for fee, total in (1, 99), (5, 194), (10, 284):
        cls = edited(("FEE = 1", f"FEE = {fee}"))
        (group,) = await create(nodes, replicated(cls), (1,))
        assert await proxy(cls, group, timeout=30).pay(100) == total
        await nodes.stop(1)


def test_the_first_call_after_an_orderly_close_is_protected_from_edits_again(till, edited):
    till.apply(RELEASE)
    till.restart()
    if preface := till.machine.due_before_writes():  # the call arrives before the planner runs
        till.apply(preface)
    assert till.machine.due_before_writes() is None
    call = till.cls.pay.encode(100)
    after_a_kill = restored(till.machine, edited(("FEE = 1", "FEE = 5")))
    with pytest.raises(VersionError, match="edited in `FEE`"):
        after_a_kill.apply([call])


@pytest.mark.slow
@with_nodes
async def test_one_of_several_members_refuses_an_edit_after_an_orderly_close(nodes, edited):
    cls = edited()
    group, _ = await create(nodes, replicated(cls), (1, 2))
    await proxy(cls, group, timeout=30).pay(100)
    await group.check()
    await nodes.stop(1)
    with pytest.raises(GroupFailed, match="edited in `FEE`"):
        await nodes.open(1, replicated(edited(("FEE = 1", "FEE = 5"))), (1, 2), "create_group")


def test_one_error_names_the_edits_of_all_commands(till, edited):
    till(till.cls.add, {"amount": 1})
    edits = ("- FEE", "+ -FEE"), ("append(entry)", "extend([entry])")
    with pytest.raises(VersionError, match=r"`self\.add`, `self\.pay`") as refused:
        till.replay(edited(*edits))
    mark = re.search(r"@same_as\(.*\)", str(refused.value))[0]
    till.replay(edited(*edits, ("class Till", f"{mark}\nclass Till")))


@pytest.mark.parametrize(
    ("old", "new", "part"),
    [
        ("    def total", "    def __post_init__(self): self.amount += 1\n    def total", "Entry"),
        ("BONUS = 0", "BONUS = 0\n    def __init__(self): self.total = 5", "self"),
    ],
)
def test_a_special_method_cannot_be_added_or_removed(till, edited, old, new, part):
    other = Replica(edited((old, new)))
    other(other.cls.pay, 1)
    for call, cls in (till, other.cls), (other, till.cls):
        with pytest.raises(VersionError, match=rf"edited in `{part}\.__\*__`"):
            call.replay(cls)


@pytest.mark.parametrize(
    ("lines", "fee"),
    [
        ("fee = functools.partial(rounded, {})", "fee()"),
        ("def make(n): return lambda: n\nfee = make({})", "fee()"),
        ("FEES = dict()\nFEES['all'] = {}", "FEES['all']"),
    ],
)
def test_values_count_that_a_module_binds_or_stores_later(edited, lines, fee):
    def with_fee(amount):
        return edited(("@dataclass", f"{lines.format(amount)}\n@dataclass"), ("- FEE", f"- {fee}"))

    call = Replica(with_fee(1))
    assert call(call.cls.pay, 100) == 99
    with pytest.raises(VersionError, match="edited in"):
        call.replay(with_fee(5))


def test_a_query_is_free_although_a_field_of_a_record_has_its_name(edited):
    names = ("def get", "def amount"), ("append(entry)", "append(Entry(entry.amount))")
    call = Replica(edited(*names))
    call(call.cls.pay, 1)
    call(call.cls.add, {"amount": 1})
    call.replay(edited(*names, ("in all", "so far")))


def test_a_version_whose_upgrade_raises_can_get_other_types(till, edited):
    def next_with(annotation):
        text = f"""self.entries.clear()
@version(2, previous=Till)
class Next(Till):
    half: {annotation} = 0
    def upgrade(self, old):
        self.half = old.total / 2
"""
        return edited(("self.entries.clear()", text), name="Next")

    till.replay(next_with("int"))
    till.settle()
    assert till.machine.query("version") == 1
    till.replay(next_with("float"))
    till.now += 1
    till.settle()
    assert (till.machine.query("version"), till(till.cls.pay, 2)) == (2, 100)
    with pytest.raises(VersionError, match="`half` is float in version 2"):
        till.replay(next_with("int"))


def test_an_added_attribute_begins_alike_after_a_replay_and_after_a_snapshot(edited):
    call = Replica(edited(), release=4)
    call.settle()
    call(call.cls.pay, 100)
    new = edited(
        ("import functools", "import collections, functools"),
        ("total: int = 0", "total: int = 0\n    seen: dict[int, int] = collections.Counter()"),
        ("self.entries.append(entry)", "self.seen[entry.amount] += 1"),
    )
    for restart in (call.restart, call.replay):
        restart(new)
        call.settle()
        call(new.add, {"amount": 7})
    assert call.machine.state.seen == {7: 2}
