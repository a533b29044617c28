"""Where an editable install takes its modules from: no stale compiled one is ever among them."""

from __future__ import annotations

from collections.abc import Callable
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import source_hash
from pathlib import Path

import pytest

from compiling.finder import LIBRARY, VARIABLE, CompiledFinder


class Installed:
    """A checkout with two modules, one of which is compiled, and what the build has left of it."""

    def __init__(self, directory: Path) -> None:
        self.checkout = directory / "checkout"
        self.site = directory / "site"
        self.site.mkdir()
        (self.checkout / "rafter_core").mkdir(parents=True)
        (self.checkout / "rafter_core" / "__init__.py").touch()
        lines = [str(self.checkout)]
        for name, kind in (("raft", "compiled"), ("trace", "read")):
            path = self.source(name)
            path.write_text(f'"""{name}."""\n')
            lines.append(f"{source_hash(path.read_bytes()).hex()} {kind} rafter_core/{name}.py")
        (self.site / "sources").write_text("\n".join(lines))
        (self.site / f"{LIBRARY}{EXTENSION_SUFFIXES[0]}").touch()

    def source(self, name: str) -> Path:
        return self.checkout / "rafter_core" / f"{name}.py"

    def find(self, name: str, package: Path | None = None) -> tuple[str | None, str]:
        """Look for a module with a new finder; return where it is, and why it is interpreted."""
        finder = CompiledFinder(str(self.site))
        spec = finder.find_spec(name, [str(package or self.checkout / "rafter_core")])
        return (None if spec is None else spec.origin), finder.reason


@pytest.fixture
def installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Installed:
    monkeypatch.delenv(VARIABLE, raising=False)
    installed = Installed(tmp_path)
    monkeypatch.syspath_prepend(installed.checkout)
    return installed


def test_compiled_modules_load_only_while_the_sources_are_unchanged(installed: Installed) -> None:
    library = installed.site / f"rafter_core{EXTENSION_SUFFIXES[0]}"
    assert installed.find("rafter_core.raft") == (str(library), "")


def test_uncompiled_modules_are_left_to_other_finders(installed: Installed) -> None:
    assert installed.find("rafter_core.trace") == (None, "")
    assert installed.find("rafter_core.newer") == (None, "")
    assert installed.find("other.raft") == (None, "")


@pytest.mark.parametrize("name", ["raft", "trace"])
@pytest.mark.parametrize(
    "change",
    [lambda path: path.write_text(""), lambda path: path.unlink()],
    ids=["edit", "removal"],
)
def test_a_change_of_any_source_disables_all_compiled_modules(
    installed: Installed, name: str, change: Callable[[Path], object]
) -> None:
    change(installed.source(name))
    origin, reason = installed.find("rafter_core.raft")
    assert origin is None
    assert f"rafter_core/{name}.py" in reason


def test_a_source_that_is_changed_back_is_compiled_again(installed: Installed) -> None:
    path = installed.source("raft")
    before = path.read_bytes()
    path.write_text("x = 1\n")
    assert installed.find("rafter_core.raft")[0] is None
    path.write_bytes(before)
    assert installed.find("rafter_core.raft")[0] is not None


def test_a_package_from_another_path_disables_all_compiled_modules(
    installed: Installed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy = tmp_path / "copy" / "rafter_core"
    copy.mkdir(parents=True)
    (copy / "__init__.py").touch()
    assert installed.find("rafter_core.raft", copy)[0] is None
    monkeypatch.syspath_prepend(copy.parent)
    reason = f"rafter_core is not imported from {installed.checkout}"
    assert installed.find("rafter_core.raft") == (None, reason)


def test_the_environment_switches_the_compiled_modules_off(
    installed: Installed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(VARIABLE, "0")
    assert installed.find("rafter_core.raft") == (None, f"{VARIABLE}=0 in the environment")


def test_libraries_for_another_python_are_not_used(installed: Installed) -> None:
    (installed.site / f"{LIBRARY}{EXTENSION_SUFFIXES[0]}").unlink()
    assert installed.find("rafter_core.raft")[0] is None
