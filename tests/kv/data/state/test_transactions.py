"""What a group remembers of transactions, and for how long."""

import pytest

from rafter_kv.data.state import transactions
from rafter_kv.data.state.transactions import (
    ABORTED_MILLISECONDS,
    CommittedTransaction,
    Hold,
    Transactions,
)


def test_aborted_transactions_are_remembered_for_as_long_as_late_commands_may_come() -> None:
    known = Transactions()
    assert known.abort(7, 1000)
    assert known.abort(8, 1000 + ABORTED_MILLISECONDS)
    assert 7 in known.aborted
    assert known.abort(9, 1001 + ABORTED_MILLISECONDS)
    assert [*known.aborted] == [8, 9]


@pytest.mark.interpreted
def test_no_more_are_aborted_than_can_be_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transactions, "ABORTED_MAX", 2)
    known = Transactions()
    assert [known.abort(number, 0) for number in (7, 8, 9, 7)] == [True, True, False, True]


def test_an_invalid_record_is_refused() -> None:
    known = Transactions()
    known.holds[6] = Hold(2, 5, [(b"GET", b"k")], (), None)
    known.outcomes[7] = CommittedTransaction(5, [1, 2], {2: [(b"DEL", b"k")]})
    records = [*known.records()]
    copy = Transactions()
    for record in records:
        copy.restore(record)
    assert [*copy.records()] == records
    assert copy.holds[6].taken is None
    for wrong in ([9, 7, 5], [1, 7], [0, 7, 1, 2, 3]):
        with pytest.raises((ValueError, TypeError)):
            copy.restore(wrong)
