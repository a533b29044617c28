"""Commands over values that were brought from several groups."""

from __future__ import annotations

from collections.abc import Sized

from rafter_kv.data_commands.dumping import EXACT_DUMP
from rafter_kv.data_commands.scripts import SOURCE
from rafter_kv.data_commands.table import OPERATIONS
from rafter_kv.rdb.payload import dump
from rafter_kv.rdb.values import SetData
from rafter_kv.resp.marked_values import LongReply
from rafter_kv.results import Result, finish
from rafter_kv.several_groups.joint_commands import Changes, JointCommands
from rafter_kv.several_groups.joint_names import Brought, Place
from rafter_kv.state.databases import Databases
from rafter_kv.state.scripts import script_name
from tests.daemon.fakes import FakeConnection
from tests.kv.scripting.kit import Group

NOW_MS = 1_000_000
GROUP_BY_SLOT = [1 + slot % 2 for slot in range(16384)]


def dumped(*commands: str, key: bytes) -> Brought:
    """Return what a group answers for a key that these commands have made."""
    keyspace = Databases().first
    result: Result = None
    for text in commands:
        words = text.encode().split()
        OPERATIONS[words[0]](keyspace, words, NOW_MS)
    result = OPERATIONS[b"DUMP"](keyspace, [b"DUMP", key], NOW_MS)
    return result, OPERATIONS[b"PEXPIRETIME"](keyspace, [b"PEXPIRETIME", key], NOW_MS)


def joint_of(*commands: list[bytes]) -> tuple[JointCommands, list[Result]]:
    slot = FakeConnection().slot(len(commands))
    joint = JointCommands(GROUP_BY_SLOT)
    for position, command in enumerate(commands):
        joint.add(command, slot, position)
    return joint, slot.replies


def execute(joint: JointCommands, brought: dict[Place, Brought]) -> Changes | None:
    return finish(joint.execute(brought, NOW_MS, 7, lambda _: None))


def run(joint: JointCommands, brought: dict[Place, Brought]) -> dict[bytes, list[bytes]] | None:
    """Execute the commands; return by key what its group gets."""
    for place in brought:
        joint.add_key(place)
    changes = execute(joint, brought)
    if changes is None:
        return None
    joint.deliver()
    return {command[1]: command for commands in changes.values() for command in commands}


def test_changed_keys_go_back_with_their_deadlines_and_others_stay() -> None:
    joint, replies = joint_of([b"RENAME", b"a", b"b"], [b"GET", b"c"])
    nothing: Brought = (None, -2)
    brought = dumped("SET a 1 PXAT 2000000", key=b"a")
    changes = run(joint, {(0, b"a"): brought, (0, b"b"): nothing, (0, b"c"): nothing})
    assert changes == {
        b"a": [b"DEL", b"a"],
        b"b": [b"RESTORE", b"b", b"2000000", brought[0], b"REPLACE", b"ABSTTL"],
    }
    assert replies == ["+OK", None]


def test_a_key_that_was_not_brought_is_asked_for() -> None:
    joint, replies = joint_of([b"COPY", b"a", b"b", b"DB", b"3"])
    value = dumped("RPUSH a x", key=b"a")
    assert run(joint, {(0, b"a"): value, (0, b"b"): (None, -2)}) is None
    assert (3, b"b") in {place for keys in joint.keys.values() for place in keys}
    (read,) = [
        command for command in joint.reads(1) + joint.reads(2) if command[:2] == [b"@3", EXACT_DUMP]
    ]
    assert read == [b"@3", EXACT_DUMP, b"b"]
    assert replies == [None]


def test_equal_chance_gives_equal_results() -> None:
    members = dumped("SADD s " + " ".join(map(str, range(100))), key=b"s")
    results = []
    for _ in range(2):
        joint, replies = joint_of([b"SPOP", b"s", b"5"])
        run(joint, {(0, b"s"): members})
        results.append(replies[0])
    assert results[0] == results[1]


def test_a_script_has_keys_of_several_groups_and_finds_others() -> None:
    script = b"redis.call('set',KEYS[1],redis.call('get',KEYS[2])..redis.call('get','c')) return 5"
    joint, replies = joint_of([b"EVAL", script, b"2", b"a", b"b"])
    nothing: Brought = (None, -2)
    values = {(0, b"a"): nothing, (0, b"b"): dumped("SET b 1", key=b"b")}
    assert run(joint, values) is None
    assert (0, b"c") in {place for places in joint.keys.values() for place in places}
    changes = run(joint, {**values, (0, b"c"): dumped("SET c 2", key=b"c")})
    assert changes is not None
    assert changes[b"a"][0] == b"RESTORE"
    assert changes[b"LOAD"] == [b"SCRIPT|LOAD", b"LOAD", script]
    assert replies == [5]


def test_scripts_and_functions_are_brought_by_name() -> None:
    """The first group of the keys is asked, where the source went when the script was sent."""
    name = script_name(b"return #KEYS")
    joint, replies = joint_of([b"EVALSHA", name, b"2", b"a", b"b"], [b"FCALL", b"f", b"1", b"a"])
    nothing: Brought = (None, -2)
    values: dict[Place, Brought] = {(0, b"a"): nothing, (0, b"b"): nothing}
    assert run(joint, values) is None
    first = next(iter(joint.keys))
    assert [b"RAFTER.SCRIPT", name] in joint.reads(first)
    sources: dict[Place, Brought] = {(16, name): (b"return #KEYS", None)}
    assert execute(joint, {**values, **sources}) is None
    assert [b"RAFTER.SCRIPT", b""] in joint.reads(first)
    group = Group()
    group.run(
        "FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f',function() return 7 end)"
    )
    sources[16, b""] = (group.run("RAFTER.SCRIPT", ""), None)
    assert execute(joint, {**values, **sources}) == {}
    joint.deliver()
    assert replies == [2, 7]


def test_a_script_that_was_brought_once_only_has_to_be_there() -> None:
    name = script_name(b"return 'known'")
    answers: list[Result] = [b"return 'known'", [1]]
    for answer in answers:
        joint, replies = joint_of([b"EVALSHA", name, b"0"])
        (group,) = joint.groups_to_ask({})
        asked = joint.reads(group)[0]
        is_there = [b"SCRIPT|EXISTS", b"EXISTS", name]
        assert asked == (is_there if answer == [1] else [SOURCE, name])
        brought: dict[Place, Brought] = {}
        joint.take_values(group, [answer, [1]], brought)
        assert execute(joint, brought) == {}
        joint.deliver()
        assert replies == [b"known"]
    joint, replies = joint_of([b"EVALSHA", name, b"0"])
    assert execute(joint, {(16, name): ([0], [0])}) == {}
    joint.deliver()
    assert str(replies[0]).startswith("-NOSCRIPT"), "it was removed"


def test_further_keys_are_asked_for_beside_the_names_of_those_that_are_held() -> None:
    joint, _ = joint_of([b"EVAL", b"return redis.call('get', ARGV[1])", b"1", b"a", b"b"])
    joint.add_key((0, b"a"))
    brought: dict[Place, Brought] = {(0, b"a"): (None, -2)}
    assert execute(joint, brought) is None
    (group,) = joint.groups_to_ask(brought)
    assert joint.reads(group, brought)[:2] == [[EXACT_DUMP, b"b"], [b"PEXPIRETIME", b"b"]]
    joint.add_key((0, b"c"))  # where a is
    of_a = next(group for group, places in joint.keys.items() if (0, b"a") in places)
    assert joint.reads(of_a, brought)[-1] == [b"EXISTS", b"a"]


def test_a_script_that_is_nowhere_is_said_to_be_unknown() -> None:
    joint, replies = joint_of([b"EVALSHA", b"x", b"1", b"a"])
    joint.add_key((0, b"a"))
    assert execute(joint, {(0, b"a"): (None, -2), (16, b"x"): (None, None)}) == {}
    joint.deliver()
    assert replies == ["-NOSCRIPT No matching script. Please use EVAL."]


def test_large_values_are_worked_on_in_slices_and_long_replies_stay_in_pieces() -> None:
    members = [b"%d" % number for number in range(20_000)]
    brought: dict[Place, Brought] = {(0, b"a"): (dump(SetData(members)), -1), (0, b"b"): (None, -2)}
    joint, replies = joint_of([b"SUNIONSTORE", b"b", b"a"], [b"SUNION", b"a", b"b"])
    freed: list[Sized] = []
    assert len([*joint.execute(brought, NOW_MS, 7, freed.extend)]) > 200
    assert sum(map(len, freed)) == 2 * len(members)
    joint.deliver()
    assert replies[0] == len(members)
    assert isinstance(replies[1], LongReply)
    assert replies[1].take().startswith(b"*20000\r\n")
