"""Files of a node that is not running."""

from pathlib import Path

import pytest

from tests.storage.verification_support import make_node, make_small_log


@pytest.fixture
def node(tmp_path: Path) -> Path:
    path = tmp_path / "node"
    make_node(path)
    return path


@pytest.fixture
def log(tmp_path: Path) -> Path:
    make_small_log(tmp_path / "log")
    return tmp_path / "log"
