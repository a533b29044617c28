"""The messages of a node to its service manager, in virtual time."""

from collections.abc import Iterator
from pathlib import Path
from socket import AF_UNIX, SOCK_DGRAM, socket

import pytest

from rafterd.supervisor.notify import REPEAT_SECONDS, NodeState, Notifier, StateReporter

STARTING = NodeState(is_stopping=False, is_ready=False, is_alive=True, shards_serving=1)
READY = STARTING._replace(is_ready=True, shards_serving=2)
HUNG = READY._replace(is_alive=False)
STOPPING = READY._replace(is_stopping=True, is_alive=False)
EXTENSION = "EXTEND_TIMEOUT_USEC=30000000"


class Manager:
    """The socket of a service manager."""

    def __init__(self, path: Path) -> None:
        self.environment = {"NOTIFY_SOCKET": str(path)}
        self.socket = socket(AF_UNIX, SOCK_DGRAM)
        self.socket.bind(str(path))
        self.socket.setblocking(False)

    def received(self) -> list[str]:
        """Return the messages since the last call."""
        messages = []
        while True:
            try:
                messages.append(self.socket.recv(1000).decode())
            except BlockingIOError:
                return messages


@pytest.fixture
def manager(tmp_path: Path) -> Iterator[Manager]:
    manager = Manager(tmp_path / "notify")
    yield manager
    manager.socket.close()


def reporter_for(manager: Manager, watchdog_seconds: float | None = None) -> StateReporter:
    notifier = Notifier(manager.environment)
    return StateReporter(notifier, watchdog_seconds, lambda serving: f"shards {serving}/2")


def test_a_start_asks_for_more_time_until_the_node_is_ready(manager: Manager) -> None:
    reporter = reporter_for(manager)
    reporter.on_time(STARTING, 100.0)
    assert manager.received() == [EXTENSION, "STATUS=shards 1/2"]
    reporter.on_time(STARTING, 101.0)
    assert manager.received() == [EXTENSION]
    reporter.report(READY, 101.5)
    assert manager.received() == ["READY=1\nSTATUS=shards 2/2"]
    reporter.on_time(READY, 102.0)
    assert manager.received() == []


def test_an_unchanged_state_is_repeated_as_a_message_can_be_lost(manager: Manager) -> None:
    reporter = reporter_for(manager)
    reporter.report(READY, 100.0)
    reporter.report(READY, 100.0 + REPEAT_SECONDS - 0.1)
    assert len(manager.received()) == 1
    reporter.report(READY, 100.0 + REPEAT_SECONDS)
    assert manager.received() == ["READY=1\nSTATUS=shards 2/2"]


def test_a_message_that_was_not_sent_is_sent_again_at_once(manager: Manager) -> None:
    reporter = reporter_for(manager)
    path = Path(manager.environment["NOTIFY_SOCKET"])
    path.rename(path.with_name("away"))
    reporter.report(READY, 100.0)
    path.with_name("away").rename(path)
    reporter.report(READY, 100.1)
    assert manager.received() == ["READY=1\nSTATUS=shards 2/2"]


def test_the_end_of_a_reload_is_reported_though_nothing_has_changed(manager: Manager) -> None:
    reporter = reporter_for(manager)
    reporter.report(READY, 100.0)
    reporter.on_reload()
    reporter.report(READY, 100.1)
    _, reloading, ready = manager.received()
    assert reloading.startswith("RELOADING=1\nMONOTONIC_USEC=")
    assert ready == "READY=1\nSTATUS=shards 2/2"


def test_the_watchdog_is_notified_unless_a_shard_hangs(manager: Manager) -> None:
    reporter = reporter_for(manager, watchdog_seconds=2.0)
    for step, state in enumerate((READY, READY, HUNG, HUNG, READY)):
        reporter.on_time(state, 100.0 + step / 2)
        assert manager.received().count("WATCHDOG=1") == state.is_alive


def test_a_stop_asks_for_more_time_and_keeps_the_watchdog_quiet(manager: Manager) -> None:
    reporter = reporter_for(manager, watchdog_seconds=2.0)
    reporter.on_time(STOPPING, 100.0)
    assert manager.received() == ["WATCHDOG=1", EXTENSION, "STOPPING=1\nSTATUS=draining"]
