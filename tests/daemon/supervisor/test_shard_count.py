"""The reports of a change of the number of shards; test_node.py changes the number itself."""

import logging
import socket
from pathlib import Path

import pytest

from rafter_storage.layout_writer import ReshardingProgress
from rafterd.supervisor.node import REPORT_SECONDS, ReshardingReporter
from rafterd.supervisor.notify import Notifier


def test_progress_is_logged_at_intervals_and_extends_the_time_of_the_start(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        now_seconds = [100.0]
        notifier = Notifier({"NOTIFY_SOCKET": str(tmp_path / "notify")})
        report = ReshardingReporter(notifier, lambda: now_seconds[0])
        with caplog.at_level(logging.INFO):
            for number in range(5):
                report(ReshardingProgress(number, 5, 10, 50))
                now_seconds[0] += REPORT_SECONDS / 2
        told = [text.partition(" groups_total=")[0] for text in caplog.messages]
        assert told == [f"groups are copied groups_done={number}" for number in (0, 2, 4)]
        for _ in range(3):
            assert manager.recv(100) == b"EXTEND_TIMEOUT_USEC=60000000"
        manager.setblocking(False)
        with pytest.raises(BlockingIOError):
            manager.recv(100)
