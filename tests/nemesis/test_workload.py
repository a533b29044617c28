"""The operations: what replies mean, values that are unique, objects that are let go in time."""

import random

import pytest

from tests.linear.checker import check
from tests.linear.history import History, Operation, Outcome
from tests.linear.model_choice import models_by_kind
from tests.nemesis.replies import StrangeReplyError
from tests.nemesis.workload import (
    OPERATIONS_MAX,
    SORTS,
    SUMS,
    UNKNOWN_WRITES_MAX,
    Step,
    Team,
    judge_reply,
    keys_of,
    reading,
)

VALUES_WRITTEN_BY = {"write", "get_and_set", "set_if_absent", "append", "write_many", "push", "put"}


def step(sort: str, kind: str) -> Step:
    """Draw operations until one is of this kind."""
    generator = random.Random(1)
    while True:
        drawn = SORTS[sort](generator, b"k", b"v")
        if drawn.kind == kind:
            return drawn


def test_an_error_that_says_that_nothing_was_executed_is_a_failure_and_any_other_is_unknown() -> (
    None
):
    write = step("register", "write")
    refused = Exception("CLUSTERDOWN No Raft leader for this key's group; nothing was executed")
    assert judge_reply(write, refused) == (Outcome.FAILED, None)
    for text in ("TIMEOUT The outcome is unknown", "ERR no such thing", "closed by the server"):
        assert judge_reply(write, Exception(text)) == (Outcome.UNKNOWN, None)


@pytest.mark.parametrize(
    ("sort", "kind", "reply", "result"),
    [
        ("register", "read", None, None),
        ("register", "read", b"v", b"v"),
        ("register", "write", b"OK", None),
        ("register", "delete", 1, True),
        ("register", "delete", 0, False),
        ("exchange", "set_if_absent", b"OK", True),
        ("exchange", "set_if_absent", None, False),
        ("exchange", "get_and_set", b"old", b"old"),
        ("exchange", "get_and_set", None, None),
        ("counter", "add", 7, 7),
        ("counter", "read", b"7", 7),
        ("counter", "read", None, None),
        ("append", "append", 12, 12),
        ("append", "read", b"1;", b"1;"),
        ("batch", "write_many", b"OK", None),
        ("batch", "read_many", [b"v", None, b"v"], (b"v", None, b"v")),
        ("queue", "push", 3, None),
        ("queue", "pop", b"v", b"v"),
        ("queue", "read_all", [b"w", b"v"], (b"w", b"v")),
        ("pool", "put", 1, None),
        ("pool", "take", [b"k", b"v"], b"v"),
        ("pool", "take", None, None),
        ("set", "add_member", 1, True),
        ("set", "read_all", [b"b", b"a"], (b"a", b"b")),
        ("hash", "read", b"7", 7),
        ("spread", "read_many", [b"v", None, b"v"], (b"v", None, b"v")),
        ("spread", "write_many", [b"OK", 1, 1], None),
        ("mirror", "append", [2, 2, 2], 2),
        ("ledger", "add", [-3, 3, 7], 7),
        ("tally", "add", [b"OK", b"OK", b"OK", b"7"], 7),
        ("sum", "read", [b"1007", None, b"-1000"], 7),
        ("tagged_sum", "read", [None, None, None], None),
    ],
)
def test_replies_become_results(sort: str, kind: str, reply: object, result: object) -> None:
    assert judge_reply(step(sort, kind), reply) == (Outcome.OK, result)


@pytest.mark.parametrize(
    ("sort", "kind", "reply"),
    [
        ("register", "read", 7),
        ("register", "write", None),
        ("register", "delete", 2),
        ("exchange", "set_if_absent", b"v"),
        ("counter", "add", b"7"),
        ("counter", "read", b"seven"),
        ("batch", "read_many", [b"v"]),
        ("batch", "read_many", b"v"),
        ("queue", "push", None),
        ("pool", "take", [b"k"]),
        ("set", "add_member", 2),
        ("spread", "write_many", [b"OK", 0, 1]),
        ("spread", "write_many", None),
        ("mirror", "append", [2, 2, 4]),
    ],
)
def test_a_reply_of_the_wrong_form_is_strange(sort: str, kind: str, reply: object) -> None:
    with pytest.raises(StrangeReplyError):
        judge_reply(step(sort, kind), reply)


@pytest.mark.parametrize(
    ("sort", "sound", "torn"),
    [
        ("mirror", [b"1;", b"1;", b"1;"], [b"1;", b"1;", None]),
        ("ledger", [b"-3", b"3", None, b"7"], [b"-3", None, None, b"7"]),
        ("tally", [b"7", b"7", b"7"], [b"7", b"7", b"8"]),
    ],
)
def test_a_transaction_that_is_seen_in_part_is_a_strange_reply(
    sort: str, sound: list[object], torn: list[object]
) -> None:
    read = reading(sort, "name")
    assert judge_reply(read, sound)[0] is Outcome.OK
    with pytest.raises(StrangeReplyError):
        judge_reply(read, torn)


def test_a_transaction_whose_replies_are_lost_in_part_is_unknown() -> None:
    lost = Exception("TIMEOUT The transaction was executed, but this reply is lost")
    assert judge_reply(step("mirror", "append"), [2, lost, 2]) == (Outcome.UNKNOWN, None)
    with pytest.raises(StrangeReplyError):
        judge_reply(step("mirror", "append"), [2, Exception("WRONGTYPE"), 2])


def test_an_optimistic_increment_succeeds_unless_another_client_was_first() -> None:
    add = step("tally", "add")
    assert add.before == ((b"WATCH", b"k.a", b"k.b", b"k.c"),)
    assert add.go_on is not None
    assert add.go_on(b"6")[:2] == ((b"MULTI",), (b"SET", b"k.a", b"7"))
    assert judge_reply(add, None) == (Outcome.FAILED, None)


def test_every_operation_is_one_that_the_models_know() -> None:
    """Failed operations fit any history, if they are of a kind that the model has."""
    history = History()
    generator = random.Random(2)
    for sort, draw in SORTS.items():
        for _ in range(200):
            drawn = draw(generator, sort.encode(), b"v")
            history.append(
                Operation(1, sort, drawn.kind, drawn.arguments, None, 1, 2, Outcome.FAILED)
            )
        read = reading(sort, sort)
        history.append(Operation(1, sort, read.kind, read.arguments, None, 1, 2, Outcome.FAILED))
    assert check(history, models_by_kind(history)).is_linearizable


def test_no_value_is_written_twice() -> None:
    teams = [Team(number, random.Random(number)) for number in range(2)]
    written = []
    for team in teams:
        for _ in range(2000):
            _, drawn = team.next_step()
            if drawn.kind in VALUES_WRITTEN_BY:
                written.append(str(drawn.arguments))
    assert len(written) == len(set(written)) > 1000


def test_the_keys_of_a_batch_share_a_hash_tag() -> None:
    assert keys_of("batch", "t") == [b"{t}a", b"{t}b", b"{t}c"]
    assert keys_of("register", "t") == [b"t"]


@pytest.mark.parametrize("sort", SUMS)
def test_scripts_declare_none_some_or_all_of_their_keys(sort: str) -> None:
    generator = random.Random(1)
    commands = [SORTS[sort](generator, b"k", b"v").words for _ in range(100)]
    assert {words[2] for words in commands if words[0] == b"EVAL"} == {b"0", b"1", b"2", b"3"}


def test_objects_of_several_groups_have_two_to_five_keys() -> None:
    teams = [Team(number, random.Random(number), ["mirror"]) for number in range(10)]
    objects = [each for team in teams for each in team.objects]
    assert {len(keys_of(each.sort, each.name)) for each in objects} == {2, 3, 4, 5}


def test_keys_are_retired_before_their_histories_grow_too_long() -> None:
    team = Team(0, random.Random(3))
    for _ in range(len(SORTS) * OPERATIONS_MAX):
        team.next_step()
    assert max(each.operations for each in team.objects) == OPERATIONS_MAX
    assert {each.sort for each in team.objects} == set(SORTS)
    assert len({each.name for each in team.objects}) == len(team.objects)


def test_an_object_with_many_unknown_writes_is_left_alone() -> None:
    team = Team(0, random.Random(4))
    target, _ = team.next_step()
    target.unknown_writes = UNKNOWN_WRITES_MAX
    assert all(team.next_step()[0] is not target for _ in range(100))
