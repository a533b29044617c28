"""Which closed connections reveal a timeout."""

from rafter_kv.server.front_end.overload.patience import (
    MEMORY_SECONDS,
    MEMORY_SECONDS_MAX,
    Patience,
    application_of,
)

WEB = application_of("10.0.0.1:4000", b"default", b"redis-py", b"web-1f")


def after(closes):
    patience = Patience()
    for now_seconds, waited_seconds in closes:
        patience.note_close(WEB, waited_seconds, now_seconds)
    return patience


TIMEOUTS = [(10 + at / 10, 1 + at % 2 / 10) for at in range(8)]


def test_only_an_answer_that_would_come_too_late_is_in_vain():
    assert after(TIMEOUTS).will_give_up(WEB, 11.0, 1.0, 12.0)
    assert not after(TIMEOUTS).will_give_up(WEB, 11.0, 0.5, 12.0)


def test_a_connection_from_before_the_timeouts_is_taken_to_be_patient():
    assert not after(TIMEOUTS).will_give_up(WEB, 5.0, 3.0, 12.0)


def test_a_timeout_is_forgotten():
    assert not after(TIMEOUTS).will_give_up(WEB, 11.0, 1.0, 11.0 + MEMORY_SECONDS)


def test_refusals_renew_a_timeout_but_not_for_ever():
    patience = after(TIMEOUTS)
    refused = [now for now in range(11, 200, 2) if patience.will_give_up(WEB, 11.0, 1.0, now)]
    assert refused == [*range(11, 11 + int(MEMORY_SECONDS_MAX), 2)]


def test_answers_in_time_renew_no_timeout():
    patience = after(TIMEOUTS)
    assert not patience.will_give_up(WEB, 11.0, 0.1, 13.0)
    assert not patience.will_give_up(WEB, 11.0, 1.0, 15.0)


def test_a_killed_process_reveals_no_timeout():
    assert not after([(10 + at / 1000, 1.0) for at in range(50)]).has_given_up(WEB, 1.0, 11.0)


def test_clients_that_send_and_close_reveal_no_timeout():
    assert not after([(10 + at / 10, 0.01) for at in range(50)]).has_given_up(WEB, 0.01, 15.0)


def test_connections_of_one_application_may_differ_in_port_and_number():
    assert application_of("10.0.0.1:4001", b"default", b"redis-py", b"web-20") == WEB
    assert application_of("10.0.0.2:4000", b"default", b"redis-py", b"web-1f") != WEB
    assert application_of("10.0.0.1:4000", b"default", b"redis-py", b"worker-1f") != WEB
