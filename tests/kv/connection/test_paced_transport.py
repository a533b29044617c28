"""A backlog of replies leaves piece by piece, whole and before the end of the connection."""

from collections.abc import Callable
from unittest.mock import Mock, call

import pytest

from rafter_core.long_bytes import PIECE_BYTES
from rafter_kv.connection.paced_transport import PacedTransport

PIECES = [bytes([number]) * PIECE_BYTES for number in range(5)]


class Backlog:
    """All PIECES are written while the inner transport has paused; the limit is four of them."""

    def __init__(self) -> None:
        self.seen = seen = Mock(is_closing=lambda: False, get_write_buffer_size=lambda: 0)
        self.due: list[Callable[[], None]] = []
        loop = Mock(call_soon=self.due.append)
        self.paced = PacedTransport(seen, loop, 4 * PIECE_BYTES, seen.full, seen.room)
        self.paced.pause_writing()
        for piece in PIECES:
            self.paced.write(piece)

    def turn(self) -> list[object]:
        self.seen.reset_mock()
        assert len(self.due) == 1
        self.due.pop()()
        return [*self.seen.mock_calls]


@pytest.mark.parametrize("end", ["close", "write_eof"])
def test_one_piece_leaves_in_a_turn_and_the_end_comes_last(end: str) -> None:
    backlog = Backlog()
    assert backlog.seen.mock_calls == [call.full()]
    assert backlog.paced.get_write_buffer_size() == 5 * PIECE_BYTES
    getattr(backlog.paced, end)()
    getattr(backlog.seen, end).assert_not_called()
    backlog.paced.resume_writing()
    for piece in PIECES[:3]:
        assert backlog.turn() == [call.write(piece)]
    assert backlog.turn() == [call.write(PIECES[3]), call.room()]
    assert backlog.turn() == [call.write(PIECES[4]), getattr(call, end)()]
    assert not backlog.due


def test_nothing_leaves_while_the_transport_is_full_or_once_it_is_lost() -> None:
    backlog = Backlog()
    backlog.seen.write.side_effect = lambda _: backlog.paced.pause_writing()
    backlog.paced.resume_writing()
    assert backlog.turn() == [call.write(PIECES[0])]
    assert not backlog.due
    backlog.paced.resume_writing()
    backlog.seen.is_closing = lambda: True
    assert backlog.turn() == []
