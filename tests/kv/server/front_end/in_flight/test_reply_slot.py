import pytest

from rafter_core.sessions.completion import deliver
from rafter_core.sessions.outcome import RequestOutcome, Status
from rafter_kv.results import Result
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.in_flight.reply_slot import (
    PENDING,
    Gather,
    ReplySlot,
    combine_ok,
    combine_sum,
    joined_error,
)
from tests.kv.fake_front_end import FakeFrontEnd, fill


def slot_of_two() -> ReplySlot:
    # A connection that was never made: what completes finds nobody, as after a lost one.
    return ReplySlot(RespConnection(FakeFrontEnd()), 2, 0)


def test_a_gather_fills_its_parent_when_the_last_part_arrives() -> None:
    slot = slot_of_two()
    gather = Gather(slot, 1, 3, combine_sum, False)
    fill(gather, 2, 5)
    fill(gather, 0, 1)
    assert (slot.waiting, slot.replies) == (2, [None, None])
    fill(gather, 1, 2)
    assert (slot.waiting, slot.replies) == (1, [None, 8])


def test_results_are_delivered_to_their_slots_and_parts_alike() -> None:
    one, other = slot_of_two(), slot_of_two()
    gather = Gather(one, 1, 2, combine_sum, False)
    deliver((other, gather, one, gather), (1, 0, 0, 1), (b"b", 1, b"a", 2))
    assert (one.waiting, one.replies) == (0, [b"a", 3])
    assert (other.waiting, other.replies) == (1, [None, b"b"])


def test_an_error_in_one_part_is_the_result_of_all() -> None:
    slot = slot_of_two()
    gather = Gather(slot, 0, 3, combine_sum, False)
    fill(gather, 0, 1)
    fill(gather, 2, "-ERR second")
    fill(gather, 1, "-ERR first")
    assert slot.replies[0] == "-ERR first"


NO_LEADER = "-CLUSTERDOWN no leader; nothing was executed"
DISK_FULL = "-MISCONF disk full; nothing was executed"
UNKNOWN = RequestOutcome(Status.UNKNOWN, "-TIMEOUT The outcome is unknown")


@pytest.mark.parametrize(
    ("parts", "counts"),
    [
        ([1, NO_LEADER], "of 2 groups 1 did their part, 1 did not, 0 may"),
        ([DISK_FULL, 0, 1], "of 3 groups 2 did their part, 1 did not, 0 may"),
        ([NO_LEADER, UNKNOWN], "of 2 groups 0 did their part, 1 did not, 1 may"),
        ([UNKNOWN, "+OK"], "of 2 groups 1 did their part, 0 did not, 1 may"),
    ],
)
def test_a_partly_executed_write_is_never_reported_as_unexecuted(
    parts: list[Result], counts: str
) -> None:
    """Earlier tests let all parts fail alike, or none."""
    error = joined_error(parts, True)
    assert error is not None
    assert error.startswith("-TIMEOUT ")
    assert counts in error
    assert "nothing was executed" not in error


def test_a_write_that_no_group_executed_may_be_sent_again() -> None:
    assert joined_error([DISK_FULL, NO_LEADER], True) == DISK_FULL
    assert joined_error([UNKNOWN, UNKNOWN], True) == UNKNOWN


def test_a_read_may_be_sent_again_whatever_became_of_its_parts() -> None:
    assert joined_error([[b"a"], NO_LEADER], False) == NO_LEADER
    assert joined_error([[b"a"], [b"-TIMEOUT is a key"]], False) is None


def test_the_result_is_ok_if_all_parts_are() -> None:
    assert combine_ok(["+OK", "+OK"]) == "+OK"


def test_results_for_a_lost_connection_are_dropped() -> None:
    slot = slot_of_two()
    fill(slot, 0, "+OK")
    fill(slot, 1, "+OK")
    assert slot.waiting == 0


def test_the_pending_marker_differs_from_every_status() -> None:
    assert PENDING is not "+PENDING"  # noqa: F632  # identity is the point


def test_arrays_that_were_sent_are_dropped_and_errors_stay_to_be_counted() -> None:
    slot = ReplySlot(RespConnection(FakeFrontEnd()), 3, 0)
    slot.replies[:] = [[b"sent"], "-ERR sent", [b"not sent"]]
    slot.sent_up_to(2)
    assert (slot.replies, slot.replies_sent) == ([None, "-ERR sent", [b"not sent"]], 2)
