"""A leader names the keys that one cross-group transaction after the other locks."""

import logging

import pytest

from rafterd.kv_service.recurring_locks import HOLDERS_MIN, SAMPLES, RecurringLocks


def test_the_keys_of_a_queue_are_named_until_it_rests_but_not_those_of_its_jobs() -> None:
    found = RecurringLocks()
    for second in range(HOLDERS_MIN):
        assert found.keys == []
        found.sample([(second, [b"wait", b"job:%d" % second]), (99, None)], second)
    assert found.keys == [b"wait"]
    for second in range(SAMPLES):
        found.sample([], HOLDERS_MIN + second)
    assert found.keys == []


def test_the_keys_of_one_long_transaction_are_not_named() -> None:
    found = RecurringLocks()
    for second in range(SAMPLES):
        found.sample([(1, [b"wait"])], second)
    assert found.keys == []


def test_the_log_has_the_names_once_and_as_text(caplog: pytest.LogCaptureFixture) -> None:
    found = RecurringLocks()
    with caplog.at_level(logging.INFO):
        for second in range(SAMPLES):
            found.sample([(second, [b"a\n\x1b[2J\xff"])], second)
    assert caplog.messages == [r'keys span groups keys="a\n\u001b[2J\\xff"']
