import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_core.sessions import session as sessions_module
from rafter_core.sessions.session import (
    IDLE_MILLISECONDS_MAX,
    UNACKNOWLEDGED_MAX,
    BatchStatus,
    Session,
    Sessions,
)
from rafter_kv.results import Result


def send(
    sessions: Sessions, sequence: int, acknowledged_below: int = 1, now_ms: int = 0, who: int = 7
) -> BatchStatus:
    status, session = sessions.admit(who, sequence, acknowledged_below, now_ms)
    assert (session is not None) == (status in (BatchStatus.RUN, BatchStatus.DUPLICATE))
    if status is BatchStatus.RUN:
        assert session is not None
        session.record(sequence, [sequence])
    elif status is BatchStatus.DUPLICATE:
        assert session is not None
        assert session.results[sequence] == [sequence]
    return status


def test_each_batch_runs_once() -> None:
    sessions = Sessions()
    assert [send(sessions, sequence) for sequence in (1, 1, 2, 1, 2)] == [
        BatchStatus.RUN,
        BatchStatus.DUPLICATE,
        BatchStatus.RUN,
        BatchStatus.DUPLICATE,
        BatchStatus.DUPLICATE,
    ]


def test_a_batch_ahead_of_its_turn_does_not_run() -> None:
    sessions = Sessions()
    assert send(sessions, 2) is BatchStatus.GAP
    assert len(sessions) == 0
    send(sessions, 1)
    assert send(sessions, 3) is BatchStatus.GAP
    assert send(sessions, 2) is BatchStatus.RUN
    assert send(sessions, 3) is BatchStatus.RUN


def test_a_session_cannot_restart_after_an_acknowledgement() -> None:
    # Its batch may have been applied before the session was forgotten.
    assert send(Sessions(), 5, acknowledged_below=5) is BatchStatus.EXPIRED
    assert send(Sessions(), 1, acknowledged_below=2) is BatchStatus.EXPIRED


def test_acknowledged_results_are_dropped_and_not_asked_for_again() -> None:
    sessions = Sessions()
    for sequence in (1, 2, 3):
        send(sessions, sequence)
    assert send(sessions, 4, acknowledged_below=3) is BatchStatus.RUN
    (_, session), *_ = sessions.items()
    assert sorted(session.results) == [3, 4]
    assert send(sessions, 2) is BatchStatus.EXPIRED
    assert send(sessions, 3) is BatchStatus.DUPLICATE


def test_an_acknowledgement_of_unexecuted_batches_is_clamped() -> None:
    sessions = Sessions()
    send(sessions, 1)
    assert send(sessions, 2, acknowledged_below=1 << 63) is BatchStatus.RUN
    assert send(sessions, 2) is BatchStatus.DUPLICATE
    assert send(sessions, 3) is BatchStatus.RUN


def test_results_nobody_acknowledges_are_bounded_in_number_and_bytes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sessions = Sessions()
    for sequence in range(1, UNACKNOWLEDGED_MAX + 1):
        assert send(sessions, sequence) is BatchStatus.RUN
    assert send(sessions, UNACKNOWLEDGED_MAX + 1) is BatchStatus.REFUSED
    assert send(sessions, UNACKNOWLEDGED_MAX + 1, acknowledged_below=2) is BatchStatus.RUN

    monkeypatch.setattr(sessions_module, "RESULT_BYTES_MAX", 10)
    _, session = sessions.admit(8, 1, 1, 0)
    assert session is not None
    session.record(1, [b"x" * 11, None, "+OK", 5])
    assert send(sessions, 2, who=8) is BatchStatus.REFUSED
    assert send(sessions, 2, who=8, acknowledged_below=2) is BatchStatus.RUN


def test_new_sessions_are_refused_beyond_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions_module, "SESSIONS_MAX", 2)
    sessions = Sessions()
    assert [send(sessions, 1, who=who) for who in (1, 2, 3)] == [
        BatchStatus.RUN,
        BatchStatus.RUN,
        BatchStatus.REFUSED,
    ]
    assert send(sessions, 2, who=1) is BatchStatus.RUN


def test_only_idle_sessions_are_forgotten_and_a_few_at_a_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(sessions_module, "EVICTIONS_PER_UPDATE_MAX", 2)
    sessions = Sessions()
    for who in range(5):
        send(sessions, 1, who=who, now_ms=who)
    send(sessions, 1, who=0, now_ms=100)
    assert sessions.evict(1 + IDLE_MILLISECONDS_MAX) == 0
    assert sessions.evict(4 + IDLE_MILLISECONDS_MAX) == 2
    assert sessions.evict(4 + IDLE_MILLISECONDS_MAX) == 1
    assert [identity for identity, _ in sessions.items()] == [4, 0]
    assert send(sessions, 2, acknowledged_below=2, who=1) is BatchStatus.EXPIRED


@pytest.mark.slow
@given(st.lists(st.tuples(st.integers(-1, 6), st.integers(0, 7)), max_size=40))
def test_no_order_of_arrivals_runs_a_batch_twice_or_out_of_turn(
    arrivals: list[tuple[int, int]],
) -> None:
    sessions = Sessions()
    run = [
        sequence
        for sequence, below in arrivals
        if send(sessions, sequence, below) is BatchStatus.RUN
    ]
    assert run == list(range(1, len(run) + 1))


def test_a_session_counts_as_evicted_as_soon_as_it_is_due() -> None:
    sessions = Sessions()
    send(sessions, 1)
    assert not sessions.forgets(7, IDLE_MILLISECONDS_MAX)
    assert sessions.forgets(7, IDLE_MILLISECONDS_MAX + 1)
    assert not sessions.forgets(8, IDLE_MILLISECONDS_MAX + 1)
    assert sessions.evict(IDLE_MILLISECONDS_MAX + 1) == 1
    assert sessions.forgets(7, 0)


def test_the_list_of_forgotten_sessions_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions_module, "FORGOTTEN_MAX", 2)
    sessions = Sessions()
    for who in range(3):
        send(sessions, 1, who=who)
    sessions.evict(IDLE_MILLISECONDS_MAX + 1)
    assert [sessions.forgets(who, 0) for who in range(3)] == [False, True, True]


def test_many_arrays_are_weighed_in_slices_as_at_once_and_handed_over_to_be_freed() -> None:
    array: Result = [b"member", 1.5] * 250
    results: list[Result] = [b"text", *[array] * 100, "+OK"]
    sliced, whole = Session(0, 1, 0), Session(0, 1, 0)
    whole.record(1, results)
    assert len(list(sliced.record_incrementally(1, results))) == 100
    assert (sliced.result_bytes, sliced.results) == (whole.result_bytes, whole.results)
    assert sliced.acknowledge(2) == [array] * 100
    assert sliced.result_bytes == 0
