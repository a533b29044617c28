import pytest

from rafter_kv.server.front_end.in_flight.transaction import (
    COMMANDS_ASSURED,
    EXECUTION_BYTES,
    QueuedCommands,
)


@pytest.mark.slow
@pytest.mark.parametrize("fitting", [0, 600_000])
def test_more_commands_are_queued_while_the_node_has_memory_for_them(fitting: int) -> None:
    queued, command = QueuedCommands(1 << 40, lambda: fitting * EXECUTION_BYTES), [b"PING"]
    count = max(fitting, COMMANDS_ASSURED)
    assert {queued.add(command) for _ in range(count)} == {None}
    assert str(queued.add(command)).startswith("-OOM the node has no memory for a transaction")
    assert len(queued.commands) == count


def test_queued_bytes_are_limited_and_released_after_a_refusal() -> None:
    queued = QueuedCommands(300, lambda: 0)
    assert queued.add([b"GET", bytes(100)]) is None
    assert queued.add([b"GET", bytes(100)]) == "-ERR transaction exceeds the limit of 300 bytes"
    assert queued.commands == [[b"GET", bytes(100)]]
    queued.refuse()
    assert queued.is_refused
    assert (queued.commands, queued.size_bytes) == ([], 0)
