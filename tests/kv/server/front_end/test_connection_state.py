"""The state machine of a connection."""

import random
from contextlib import suppress

import pytest

from rafter_core.errors import InvariantError
from rafter_kv.server.front_end.connection_state import (
    ConnectionHold,
    ConnectionState,
    Event,
)
from rafter_kv.server.front_end.wait_reasons import WaitReason


def test_no_event_reopens_a_connection_and_only_a_login_admits_a_client() -> None:
    generator = random.Random(1)
    for _ in range(200):
        state, is_admitted = ConnectionState(), False
        for event in generator.choices([*Event], k=20):
            stage, client = state.stage.value, state.client.value
            with suppress(InvariantError):
                state.process(event)
            is_admitted = event is Event.LOG_IN or (is_admitted and event is not Event.LOG_OUT)
            assert state.stage.value >= stage
            assert state.client.value >= client
            assert state.must_log_in is not is_admitted


@pytest.mark.parametrize(
    ("before", "event"),
    [
        ([], Event.ALL_SENT),
        ([Event.QUIT], Event.ALL_SENT),
        ([Event.LOG_IN], Event.WRONG_PASSWORD),
        ([Event.LOG_IN, Event.LOG_OUT], Event.WRONG_PASSWORD),
    ],
)
def test_an_illegal_event_raises(before: list[Event], event: Event) -> None:
    state = ConnectionState()
    for each in before:
        state.process(each)
    with pytest.raises(InvariantError, match=event.name):
        state.process(event)


def test_a_connection_resumes_after_its_last_hold_and_no_hold_ends_twice() -> None:
    state = ConnectionState()
    resumed: list[bool] = []
    first, second = (
        ConnectionHold(state, WaitReason.COMMAND, lambda: resumed.append(state.is_held))
        for _ in range(2)
    )
    first.end()
    with pytest.raises(InvariantError, match="COMMAND was ended twice"):
        first.end()
    assert (state.is_held, resumed) == (True, [])
    second.end()
    assert resumed == [False]
