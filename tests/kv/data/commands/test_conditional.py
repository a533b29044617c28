"""Conditions on values, which the Redis that others are compared with does not have."""

import pytest
from xxhash import xxh3_64_hexdigest

from rafter_kv.results import SYNTAX_ERROR, WRONG_TYPE, Result
from tests.kv.data.lua_runtime.kit import Group

DIGEST = xxh3_64_hexdigest(b"v")


@pytest.fixture
def group() -> Group:
    made = Group()
    made.run("SET", "k", "v")
    made.run("RPUSH", "list", "v")
    return made


@pytest.mark.parametrize(
    ("condition", "expected", "is_met", "is_met_without_key"),
    [
        ("IFEQ", "v", True, False),
        ("ifeq", "V", False, False),
        ("IFNE", "v", False, True),
        ("IFNE", "w", True, True),
        ("IFDEQ", DIGEST, True, False),
        ("IFDEQ", DIGEST.upper(), True, False),
        ("IFDEQ", "0" * 16, False, False),
        ("IFDNE", DIGEST, False, True),
        ("IFDNE", "0" * 16, True, True),
    ],
)
def test_a_value_is_set_and_deleted_on_a_condition(
    group: Group, condition: str, expected: str, is_met: bool, is_met_without_key: bool
) -> None:
    assert group.run("SET", "k", "new", condition, expected) == ("+OK" if is_met else None)
    assert group.run("GET", "k") == (b"new" if is_met else b"v")
    group.run("SET", "k", "v")
    assert group.run("DELEX", "k", condition, expected) == int(is_met)
    assert group.run("EXISTS", "k") == int(not is_met)
    group.run("DEL", "k")
    assert group.run("DELEX", "k", condition, expected) == 0
    set_to = group.run("SET", "k", "new", condition, expected, "GET", "PX", 1000)
    assert set_to is None
    assert group.run("EXISTS", "k") == int(is_met_without_key)


def test_the_old_value_is_returned_whether_the_condition_is_met_or_not(group: Group) -> None:
    assert group.run("SET", "k", "new", "IFEQ", "other", "GET") == b"v"
    assert group.run("SET", "k", "new", "IFEQ", "v", "GET", "EX", 10) == b"v"
    assert group.run("TTL", "k") == 10


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "answer"),
    [
        ("SET k x IFEQ", SYNTAX_ERROR),
        ("SET k x IFEQ v NX", SYNTAX_ERROR),
        ("SET k x NX IFEQ v", SYNTAX_ERROR),
        ("SET k x IFEQ v IFNE w", SYNTAX_ERROR),
        ("SET list x IFEQ v", WRONG_TYPE),
        ("SET k x IFDEQ abc", "-ERR IFDEQ digest must be exactly 16 hexadecimal characters"),
        ("DELIFEQ k w", 0),
        ("DELIFEQ none v", 0),
        ("DELIFEQ list v", WRONG_TYPE),
        ("DELIFEQ k v", 1),
        ("DELEX k", 1),
        ("DELEX list", 1),
        ("DELEX none", 0),
        ("DELEX k IFEQ", SYNTAX_ERROR),
        ("DELEX k NX v", SYNTAX_ERROR),
        ("DELEX list IFEQ v", "-ERR Key should be of string type if conditions are specified"),
        ("DIGEST k", DIGEST.encode()),
        ("DIGEST none", None),
        ("DIGEST list", WRONG_TYPE),
    ],
)
def test_conditional_commands_give_the_expected_replies(
    group: Group, command: str, answer: Result
) -> None:
    assert group.run(*command.split()) == answer
