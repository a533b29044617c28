"""The release check, on small steps in a repository of its own."""

import subprocess
import sys

import click
import pytest

from tests.support.repository import ROOT
from tools.release_check.inputs import Inputs, Tree
from tools.release_check.runner import RESULTS, Runner, State, Step
from tools.release_check.steps import release_steps


@pytest.fixture
def root(tmp_path):
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    (tmp_path / ".gitignore").write_text("build\n__pycache__\n")
    (tmp_path / "pytest.ini").touch()
    (tmp_path / "product.py").touch()
    (tmp_path / "tests/unit").mkdir(parents=True)
    return tmp_path


def step(name, then="true", **fields):
    return Step(name, f"echo {name} >> build/ran; {then}", **fields)


def check(root, *steps):
    """Return whether the steps pass, and what has run."""
    runner = Runner(root)
    (root / "build/ran").write_text("")
    for each in steps:
        runner.run(each)
    return runner.report(steps), " ".join(sorted((root / "build/ran").read_text().split()))


def test_a_passed_step_is_repeated_only_if_its_inputs_change(root):
    steps = step("all", inputs=Inputs.ALL), step("code")
    assert check(root, *steps) == (True, "all code")
    (root / "product.py").touch()
    assert check(root, *steps) == (True, "")
    (root / "README.md").write_text("new")
    assert check(root, *steps) == (True, "all")
    (root / "product.py").unlink()
    assert check(root, *steps) == (True, "all code")
    assert check(root, step("code", "exit 0")) == (True, "code")


def test_a_failed_step_is_logged_and_repeated_and_stops_no_other(root):
    steps = step("bad", "cat build/repair"), step("good")
    assert check(root, *steps) == (False, "bad good")
    assert "cat: " in (root / RESULTS / "bad.log").read_text()
    (root / "build/repair").touch()
    assert check(root, *steps) == (True, "bad")


def test_seeds_are_logged_and_differ_by_step_and_sources_but_not_by_attempt(root):
    def seeds():
        steps = [Step(name, "echo {seed} >> build/ran; false") for name in ("one", "two")]
        return {*map(int, check(root, *steps)[1].split())}

    first = seeds()
    assert seeds() == first
    (root / "product.py").write_text("VERSION = 2")
    assert len(first | seeds()) == 4
    log = (root / RESULTS / "one.log").read_text()
    assert any(f"echo {seed}" in log for seed in first)


def test_a_release_is_simulated_with_fresh_seeds():
    commands = [each.command for each in release_steps([]) if each.name.startswith("sim-")]
    assert commands
    assert all(" FROM={seed} " in command for command in commands)


def test_a_step_does_not_count_if_its_inputs_change_meanwhile(root):
    assert check(root, step("edit", "echo >> product.py")) == (False, "edit")


def test_a_result_that_was_cut_short_does_not_count(root):
    check(root, step("one"))
    records = root / RESULTS / "one.records"
    records.write_text(records.read_text()[:-3])
    assert [check(root, step("one")) for _ in range(2)] == [(True, "one"), (True, "")]


def test_what_the_machine_cannot_run_is_named(root, capsys):
    assert check(root, step("image", obstacle="no Docker")) == (True, "")
    assert "image cannot run no Docker" in " ".join(capsys.readouterr().out.split())


def test_steps_share_a_build_and_do_not_run_without_it(root):
    build = "echo build >> build/ran"
    assert check(root, step("x", build=build), step("y", build=build)) == (True, "build x y")
    with pytest.raises(click.ClickException, match="z needs `false`"):
        check(root, step("z", build="false"))


def test_the_arguments_of_make_do_not_reach_a_step(root, monkeypatch):
    monkeypatch.setenv("ARGS", "soak")
    monkeypatch.setenv("MAKEFLAGS", "ARGS=soak")
    assert check(root, step("soak", '[ -z "$ARGS$MAKEFLAGS" ]'))[0]


@pytest.mark.parametrize(
    ("edited", "affected"),
    [
        ("README.md", {"guide", "tidy"}),
        ("tests/unit/test_plain.py", {"plain", "tidy"}),
        ("tests/unit/kit.py", {"guide", "plain", "tidy"}),
    ],
)
def test_a_test_file_depends_on_what_it_may_read(root, edited, affected):
    (root / "tests/unit/test_guide.py").write_text("open('README.md')")
    (root / "tests/unit/test_plain.py").touch()
    (root / "tests/test_tidy.py").touch()
    before = Tree(root).test_files
    (root / edited).write_text("new")
    changed = Tree(root).test_files.items() - before.items()
    assert {name.rpartition("_")[2].removesuffix(".py") for name, _ in changed} == affected


@pytest.mark.parametrize(
    "use",
    [
        "from tests.kit.outer import x",
        "from tests.kit import (\n    other,\n    outer as renamed,\n)",
        "import tests.kit.outer",
        "run('-m', 'tests.kit')",
        "run('tests/kit/outer.py')",
        "run(HERE / 'outer.py')",
        "patch('tests.kit.outer.x')",
    ],
)
def test_a_change_to_a_helper_repeats_only_its_users(root, use):
    (root / "tests/kit").mkdir()
    (root / "tests/kit/inner.py").touch()
    (root / "tests/kit/outer.py").write_text("from tests.kit.inner import x")
    (root / "tests/unit/test_user.py").write_text(use)
    (root / "tests/unit/test_other.py").touch()
    steps = step("user", modules=("tests.kit.outer",)), step("other")
    check(root, *steps)
    before = Tree(root).test_files
    (root / "tests/kit/inner.py").write_text("x = 1")
    assert [*dict(Tree(root).test_files.items() - before.items())] == ["tests/unit/test_user.py"]
    assert check(root, *steps) == (True, "user")


def suite(root, options, **bodies):
    """Return a step with a file for each body, which follows a test that passes."""
    for name, body in bodies.items():
        (root / f"tests/unit/test_{name}.py").write_text(
            f"import os, pytest\ndef test_1(): os.system('echo {name} >> build/ran')\n"
            f"def test_2(): {body}\n"
        )
    environment = f"PYTHONPATH='{ROOT}' PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 PYTEST_PLUGINS="
    command = f"{environment} '{sys.executable}' -m pytest --basetemp=build/tmp {options} {{tests}}"
    return Step("suite", command, tests=("tests/",))


@pytest.mark.slow
def test_an_interrupted_suite_continues_with_the_unfinished_file(root):
    tests = suite(root, "", a="pass", b="os.path.exists('build/go') or os._exit(9)", c="pass")
    assert check(root, tests) == (False, "a b")
    (root / "build/go").touch()
    assert check(root, tests) == (True, "b c")
    assert check(root, tests) == (True, "")


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "-p xdist.plugin -n 2"])
def test_only_files_with_failures_or_missing_programs_are_repeated(root, options):
    tests = suite(
        root, options, a="pass", b="assert False", c="pytest.skip('go is not installed')",
        d="pass\npytest.skip('php is not installed', allow_module_level=True)",
        e="pass\ndel test_1, test_2",
    )  # fmt: skip
    assert check(root, tests) == (False, "a b c")
    assert Runner(root).state(tests)[1].endswith("suite.log tests/unit/test_b.py")
    assert check(root, suite(root, options, b="pass")) == (True, "b c")
    assert Runner(root).state(tests) == (State.PARTIAL, "go is not installed; php is not installed")


@pytest.mark.slow
def test_a_failure_after_the_last_test_repeats_all_files(root):
    tests = suite(root, "", a="import atexit; atexit.register(os._exit, 1)")
    assert [check(root, tests) for _ in range(2)] == [(False, "a")] * 2
