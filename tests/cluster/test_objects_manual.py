"""The README's library example and the programs in the guides to replicated objects run."""

import contextlib
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.ports import free_ports

ROOT = Path(__file__).parents[2]
GUIDE = ROOT / "docs" / "guides" / "objects.md"
CLASSES = GUIDE.with_name("classes.md")


def blocks(page):
    return re.findall(r"^```python\n(.*?)^```$", page.read_text("utf-8"), re.DOTALL | re.MULTILINE)


@pytest.mark.quick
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


def output_of(program, tmp_path):
    (tmp_path / "program.py").write_text(program, "utf-8")
    command = [sys.executable, "-W", "error", "program.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def on_a_free_port(program):
    return re.sub(r":2285\d", f":{free_ports(1)}", program)


@pytest.mark.long
def test_the_programs_of_the_guide_to_ready_types_run(tmp_path):
    first, _, *others = blocks(GUIDE)
    ending = "for each in use_dict, use_transactions, use_locks, use_queue: asyncio.run(run(each))"
    program = on_a_free_port("\n".join([first, *others, ending]))
    assert output_of(program, tmp_path)[:4] == ["blue", "web/1 None True", "70", "70"]


@pytest.mark.long
def test_two_nodes_of_the_guide_go_on_counting_when_the_third_is_killed(tmp_path):
    first = free_ports(3)
    program = re.sub(r":228(\d)7", lambda at: f":{first + int(at[1]) - 6}", blocks(GUIDE)[1])
    (tmp_path / "visits.py").write_text(program, "utf-8")
    with contextlib.ExitStack() as stack:

        def start(node):
            command = [sys.executable, "visits.py", node]
            process = subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        nodes = [start(node) for node in "123"]
        numbers = [int(node.stdout.readline()) for node in nodes]
        nodes[0].kill()
        nodes[0].wait()
        numbers += [int(node.stdout.readline()) for node in nodes[1:] * 3]
        returned = int(start("1").stdout.readline())
    assert len({*numbers}) == len(numbers)
    assert returned > max(numbers)


@pytest.mark.long
def test_the_class_of_the_guide_is_run_tested_and_upgraded(tmp_path):
    bank, auction, second_version, test = blocks(CLASSES)
    bank = on_a_free_port(bank)
    assert output_of(bank, tmp_path) == ["100", "ann has only 100", "100"]
    assert output_of(f"{bank}\n{auction}", tmp_path)[0] == "200"
    upgraded = re.sub(r"(?s)async def main.*?(?=async def run)", second_version, bank)
    assert output_of(upgraded, tmp_path) == ["1000"]
    (tmp_path / "bank.py").write_text(bank, "utf-8")
    (tmp_path / "test_bank.py").write_text(test, "utf-8")
    assert output_of("import test_bank\ntest_bank.test_bank()", tmp_path) == []
