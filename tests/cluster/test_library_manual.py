"""The programs in docs/guides/library.md run."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.ports import free_ports

MANUAL = Path(__file__).parents[2] / "docs" / "guides" / "library.md"


def blocks() -> list[str]:
    return re.findall(
        r"^```python\n(.*?)^```$", MANUAL.read_text("utf-8"), re.DOTALL | re.MULTILINE
    )


@pytest.mark.slow
def test_the_first_program_runs_on_three_nodes(tmp_path: Path) -> None:
    first = free_ports(3)
    ports = iter(range(first, first + 3))
    program, count = re.subn(r":228\d9", lambda _: f":{next(ports)}", blocks()[0])
    assert count == 3
    (tmp_path / "program.py").write_text(program, "utf-8")
    nodes = [
        subprocess.Popen(
            [sys.executable, "program.py", str(node)], cwd=tmp_path, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env={"PYTHONUNBUFFERED": "1"},
        )
        for node in (1, 2, 3)
    ]  # fmt: skip
    try:
        lines = [node.stdout.readline().split() for node in nodes if node.stdout]
    finally:
        for node in nodes:
            node.kill()
            node.communicate()
    assert sorted(int(added) for added, _ in lines) == [5, 10, 15]
    assert all(int(read) >= int(added) for added, read in lines)


@pytest.mark.quick
def test_all_other_code_blocks_are_valid_for_this_version() -> None:
    for block in blocks():
        compile(block, str(MANUAL), "exec")
