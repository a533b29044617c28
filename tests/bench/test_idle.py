"""What `python -m bench idle` reads of a process."""

from __future__ import annotations

import os
import time

import pytest

from bench import idle


def test_process_cpu_time_includes_all_threads() -> None:
    began_seconds, before = time.process_time(), idle.usage_of(os.getpid())
    while time.process_time() < began_seconds + 0.05:
        pass
    after = idle.usage_of(os.getpid())
    passed_seconds = time.process_time() - began_seconds
    assert after[0] - before[0] == pytest.approx(passed_seconds, abs=0.02)
