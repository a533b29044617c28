"""Pastes the command of docs/internals/extending.md into a copy of the source, and runs it."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.kit import Cluster
from tests.cluster.manual import ROOT, blocks
from tests.support.raw_client import RawClient, request
from tests.support.repository import ROOMS

pytestmark = pytest.mark.slow

GUIDE = "docs/internals/extending.md"
CHECK_LEVELS = f"""
import sys
sys.path.append({str(ROOT)!r})
from tests.kv import test_released_level as levels
assert "SHASALL" in levels.command_levels()
levels.test_the_released_levels_have_exactly_their_commands_and_subcommands()
levels.test_the_released_levels_have_exactly_their_features()
"""


@pytest.fixture(scope="module")
def extended(module_path: Path) -> Path:
    source = module_path / "source"
    for package in ROOMS:
        # Bytecode shortens the start, except what another process is still writing.
        left_out = shutil.ignore_patterns("*.so", "*.pyc.*")
        shutil.copytree(ROOT / package, source / package, ignore=left_out)
    levels, command = blocks(GUIDE, "A command")
    features = source / "rafter_core/features.py"
    text = re.sub(r"(?m)^FEATURE_LEVEL: .*\n", levels, features.read_text("utf-8"))
    features.write_text(text, "utf-8")
    with (source / "rafter_kv/data/commands/sets.py").open("a", encoding="utf-8") as sets:
        sets.write(command)
    return source


def test_the_example_leaves_the_released_levels_unchanged(extended: Path) -> None:
    """Once the example's level is released, raise it in the guide."""
    subprocess.run([sys.executable, "-c", CHECK_LEVELS], cwd=extended, check=True)


def test_a_node_serves_the_example(extended: Path, tmp_path: Path) -> None:
    dialog = {
        b"SADD s a b": b":2",
        b"SHASALL s a b": b":1",
        b"SHASALL s a c": b":0",
        b"SHASALL missing a": b":0",
        b"SHASALL s": b"-ERR wrong number of arguments for 'shasall' command",
        b"MULTI": b"+OK",
        b"SADD s c": b"+QUEUED",
        b"SHASALL s a b c": b"+QUEUED",
        b"EXEC": b"*2\r\n:1\r\n:1",
    }
    cluster = Cluster(tmp_path, 1, shards=1, groups=1)
    try:
        cluster.start(packages=extended)
        with RawClient(cluster[1].client_port) as client:
            for line, reply in dialog.items():
                client.send(request(*line.split()))
                assert client.reply() == reply + b"\r\n", line
    finally:
        cluster.stop()
