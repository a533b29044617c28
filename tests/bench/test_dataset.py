from pathlib import Path

import pytest

from bench.dataset import SHAPES, compare
from tests.support.tools import need_tool


@pytest.mark.long
def test_both_servers_are_filled_saved_and_restarted(tmp_path: Path) -> None:
    for cost in compare(SHAPES["strings"], 20_000, need_tool("valkey-server"), tmp_path, 0):
        assert cost.item_bytes > 100
        assert min(cost.fill, cost.save) > 0
