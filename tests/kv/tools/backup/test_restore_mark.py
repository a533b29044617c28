"""The mark of a restore has one owner."""

import msgspec
import pytest

from rafter_kv.results import Result
from rafter_kv.tools.backup.restore_mark import (
    LOST,
    MarkRequest,
    Restore,
    RestoreMark,
    answer_request,
)

RESTORE = Restore(1000)
FIRST, SECOND = RestoreMark(RESTORE, 3, "first"), RestoreMark(RESTORE, 3, "second")


def answer(mark: RestoreMark | None, request: MarkRequest) -> tuple[RestoreMark | None, Result]:
    return answer_request(msgspec.json.encode(request).decode(), mark, 9, {1: 8})


def test_a_restore_that_begins_takes_the_mark_over() -> None:
    assert answer(FIRST, MarkRequest("begin", RESTORE, "second")) == (SECOND, [])


def test_a_command_can_take_a_mark_over_but_thereby_sets_none() -> None:
    request = MarkRequest("show", owner="second", takes_over=True)
    assert [answer(FIRST, request), answer(None, request)] == [(SECOND, 1), (None, 0)]


@pytest.mark.parametrize("action", ["show", "finish", "abandon"])
def test_a_former_owner_can_neither_connect_nor_remove_the_mark(action: str) -> None:
    request = msgspec.structs.replace(MarkRequest("show", RESTORE, "first"), action=action)
    assert answer(SECOND, request) == (SECOND, f"-{LOST}")


def test_an_owner_cannot_connect_once_its_mark_is_gone() -> None:
    assert answer(None, MarkRequest("show", owner="first")) == (None, f"-{LOST}")


def test_a_mark_whose_owner_an_older_node_has_dropped_admits_the_restore() -> None:
    mark = RestoreMark(RESTORE, 3)
    assert answer(mark, MarkRequest("show", owner="first")) == (mark, 1)
