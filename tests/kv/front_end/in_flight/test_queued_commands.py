from rafter_kv.front_end.in_flight.queued_commands import COMMANDS_MAX, QueuedCommands


def test_the_number_of_queued_commands_is_limited() -> None:
    queued = QueuedCommands(1 << 40)
    assert {queued.add([b"PING"]) for _ in range(COMMANDS_MAX)} == {None}
    assert queued.add([b"PING"]) == "-ERR transaction exceeds the limit of 500000 commands"
    assert len(queued.commands) == COMMANDS_MAX


def test_queued_bytes_are_limited_and_released_after_a_refusal() -> None:
    queued = QueuedCommands(300)
    assert queued.add([b"GET", bytes(100)]) is None
    assert queued.add([b"GET", bytes(100)]) == "-ERR transaction exceeds the limit of 300 bytes"
    assert queued.commands == [[b"GET", bytes(100)]]
    queued.refuse()
    assert queued.is_refused
    assert (queued.commands, queued.size_bytes) == ([], 0)
