from rafter_kv.front_end.in_flight.queued_commands import COMMANDS_MAX, QueuedCommands


def test_commands_are_kept_up_to_a_number() -> None:
    queued = QueuedCommands(1 << 40)
    assert {queued.add([b"PING"]) for _ in range(COMMANDS_MAX)} == {None}
    assert queued.add([b"PING"]) == "-ERR transaction exceeds the limit of 65536 commands"
    assert len(queued.commands) == COMMANDS_MAX


def test_commands_are_kept_up_to_their_bytes_and_let_go_if_one_is_refused() -> None:
    queued = QueuedCommands(300)
    assert queued.add([b"GET", bytes(100)]) is None
    assert queued.add([b"GET", bytes(100)]) == "-ERR transaction exceeds the limit of 300 bytes"
    assert queued.commands == [[b"GET", bytes(100)]]
    queued.refuse()
    assert queued.is_refused
    assert (queued.commands, queued.size_bytes) == ([], 0)
