"""Sabotage: it reaches the processes that are started, and nothing else. That it is found out is
for real rounds to show: `python -m tests.nemesis --sabotage NAME`.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.nemesis.sabotage import SABOTAGES, sabotaged

METHODS = {
    "stale-reads": ("rafter_core.raw_node", "RawNode.read_index"),
    "stale-followers": ("rafterd.kv_service.router.follower_reads", "FollowerReads.take_index"),
    "double-writes": ("rafter_core.sessions.session", "Sessions.admit"),
    "forgotten-writes": ("rafter_kv.data.machine.machine", "KeyValueMachine.update"),
}


def where(module: str, path: str, **environment: str) -> str:
    """Return, from a Python of its own, the file that a method comes from."""
    program = (
        "import importlib, sys\n"
        "found = importlib.import_module(sys.argv[1])\n"
        "for part in sys.argv[2].split('.'): found = getattr(found, part)\n"
        "print(found.__code__.co_filename)\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program, module, path],
        env=os.environ | environment, capture_output=True, text=True, check=True,
    )  # fmt: skip
    return done.stdout.strip()


@pytest.mark.parametrize("name", SABOTAGES)
def test_a_sabotaged_process_has_another_method(name: str, tmp_path: Path) -> None:
    module, path = METHODS[name]
    with sabotaged(name, tmp_path):
        assert where(module, path) == str(tmp_path / "sitecustomize.py")
    own = where(module, path, RAFTER_COMPILED="0")
    assert own.endswith(f"{module.replace('.', '/')}.py")


def test_without_a_name_nothing_is_changed(tmp_path: Path) -> None:
    before = dict(os.environ)
    with sabotaged("", tmp_path / "none"):
        assert dict(os.environ) == before
    assert not (tmp_path / "none").exists()
