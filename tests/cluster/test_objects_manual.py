"""The README's library example and the programs in the guides to replicated objects run."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.ports import free_ports

pytestmark = pytest.mark.quick

ROOT = Path(__file__).parents[2]
GUIDE = ROOT / "docs" / "guides" / "objects.md"
CLASSES = GUIDE.with_name("classes.md")


def blocks(page):
    return re.findall(r"^```python\n(.*?)^```$", page.read_text("utf-8"), re.DOTALL | re.MULTILINE)


def test_the_example_of_the_readme_runs_on_three_nodes(tmp_path):
    (program,) = [each for each in blocks(ROOT / "README.md") if "create_group" in each]
    first = free_ports(3)
    program, count = re.subn(r":228(\d)6", lambda at: f":{first + int(at[1]) - 5}", program)
    assert count == 3
    (tmp_path / "program.py").write_text(program, "utf-8")
    for expected in (["1\n", "2\n", "3\n"], ["4\n", "5\n", "6\n"]):
        nodes = [
            subprocess.Popen(
                [sys.executable, "-u", "program.py", node], cwd=tmp_path, text=True,
                stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            )
            for node in "123"
        ]  # fmt: skip
        try:
            assert sorted(node.stdout.readline() for node in nodes) == expected
            nodes[0].terminate()
            assert nodes[0].wait(60) == 0
        finally:
            for node in nodes:
                node.kill()
            errors = [node.communicate()[1] for node in nodes]
        assert "cannot connect" not in "".join(errors)
    assert 0 < sum(each.stat().st_size for each in tmp_path.glob("data/tickets-1/**/*")) < 20 << 20


def output_of(page, ending, tmp_path):
    program = re.sub(r":2285\d", f":{free_ports(1)}", "\n".join([*blocks(page), ending]))
    (tmp_path / "program.py").write_text(program.replace("asyncio.run(run(main))", "", 1), "utf-8")
    command = [sys.executable, "-W", "error", "program.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.long
def test_the_programs_of_the_guide_to_ready_types_run(tmp_path):
    ending = "for each in main, use_dict, use_transactions, use_locks, use_queue:"
    ending += " asyncio.run(run(each))"
    assert output_of(GUIDE, ending, tmp_path)[:4] == ["blue", "web/1 None True", "70", "70"]


@pytest.mark.long
def test_the_programs_of_the_guide_to_classes_run(tmp_path):
    lines = output_of(CLASSES, "asyncio.run(run(main))\ntest_bank()", tmp_path)
    assert lines[:3] == ["100", "ann has only 100", "100"]
