"""The state machine of a connection."""

import random

from rafter_kv.server.front_end.connection_state import ConnectionState, Event


def test_no_event_reopens_a_connection_and_only_a_login_admits_a_client() -> None:
    generator = random.Random(1)
    for _ in range(200):
        state, is_admitted = ConnectionState(), False
        for event in generator.choices([*Event], k=20):
            stage, client = state.stage.value, state.client.value
            state.process(event)
            is_admitted = event is Event.LOG_IN or (is_admitted and event is not Event.LOG_OUT)
            assert state.stage.value >= stage
            assert state.client.value >= client
            assert state.must_log_in is not is_admitted
