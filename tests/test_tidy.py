"""Rules of the house that no other tool checks, each as a function from source text to complaints.

The rules are tested on text that breaks them (second half), so that none can pass by accident.
"""

from __future__ import annotations

import ast
import functools
import graphlib
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from operator import attrgetter
from pathlib import Path

import pytest

from tests.support.repository import (
    MARKDOWN_LINK,
    ROOMS,
    ROOT,
    text_files,
)

TEST_FOLDERS = dict(zip(("core", "storage", "transport", "kv", "daemon"), ROOMS, strict=True))
MODULE_LINES_MAX = 800
FUNCTION_LINES_MAX = 70
LINE_COLUMNS_MAX = 100

FORBIDDEN_MODULES = {"pickle", "cPickle", "dill", "marshal", "shelve", "yaml"}
FORBIDDEN_CALLS = {"eval", "exec", "__import__"}

BIT_OPERATORS = {ast.LShift, ast.RShift, ast.BitAnd, ast.BitOr, ast.BitXor}

CORE_THIRD_PARTY = {"msgpack", "mypy_extensions", "xxhash"}
CORE_FORBIDDEN = {
    "asyncio", "logging", "multiprocessing", "os", "pathlib", "select", "selectors", "signal",
    "socket", "ssl", "subprocess", "threading", "time",
}  # fmt: skip

LOG_CALLS = {"debug", "info", "warning", "error", "exception", "critical", "log"}
LOG_LINE_FIELDS = {"ts", "level", "node", "event", "logger", "exception"}
"""What each line of the log has anyway; those of shards have `shard` as well."""

BUILD_REPORTS = {
    "rafter_kv/compilation.py",  # for --version, the log and the status page
    "rafter_kv/server/commands/info.py",
    "rafterd/supervisor/metrics.py",
}
"""The modules that may ask whether they are compiled, since they only report it."""
BUILD_PROBE = re.compile(r"\b(?:is_compiled|BuiltinFunctionType|isbuiltin|RAFTER_COMPILED)\b")

HOME_PATH = re.compile(r"(?<![\w.])/(?:home|Users|root)/\w")
IMPORTED_TEST = re.compile(r"^ *(?:from|import) (?:.*\btest_|.*\([^)]*\btest_)", re.MULTILINE)
NAMED_TEST = re.compile(r"(tests/[\w/]+\.py)::(\w+)")
NAMED_CODE = re.compile(r"`([\w/]+\.py)` · `([\w.]+)`")
"""How documents name a function or a class: `file.py` · `Class.method`."""


def modules() -> list[Path]:
    """Return the modules of the five packages, relative to the root."""
    found = [path for room in ROOMS for path in (ROOT / room).rglob("*.py")]
    assert found, "the packages are not where this test looks for them"
    return sorted(path.relative_to(ROOT) for path in found)


@functools.lru_cache(maxsize=1)
def parsed(source: str) -> ast.Module:
    """Parse a module once for all rules, none of which changes the tree."""
    return ast.parse(source)


@functools.lru_cache(maxsize=1)
def nodes_of(source: str) -> list[ast.AST]:
    """Walk a module once for all rules."""
    return [*ast.walk(parsed(source))]


# ---- the rules -------------------------------------------------------------------------------


def long_parts(source: str) -> list[str]:
    """Complain of a module, a function or a line that is too long."""
    lines = source.splitlines()
    complaints = [
        f"line {number}: {len(line)} columns"
        for number, line in enumerate(lines, 1)
        if len(line) > LINE_COLUMNS_MAX
    ]
    if len(lines) > MODULE_LINES_MAX:
        complaints.append(f"{len(lines)} lines")
    for node in nodes_of(source):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            length = (node.end_lineno or node.lineno) - node.lineno + 1
            if length > FUNCTION_LINES_MAX:
                complaints.append(f"line {node.lineno}: {node.name} has {length} lines")
    return complaints


def missing_docstrings(source: str) -> list[str]:
    """Complain of a module, public class or public function that does not say what it is."""
    tree = parsed(source)
    complaints = [] if ast.get_docstring(tree) or not tree.body else ["the module"]
    return complaints + [
        f"line {node.lineno}: {node.name}"
        for node in _public_definitions(tree)
        if not ast.get_docstring(node)
    ]


def _public_definitions(
    scope: ast.Module | ast.ClassDef,
) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef]:
    for node in scope.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            if node.name.startswith("_") or _is_variant(node):
                continue
            yield node


def _is_variant(node: ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef) -> bool:
    """Tell whether the text is elsewhere: at the getter, the implementation, the base class."""
    names = {ast.unparse(decorator).rpartition(".")[2] for decorator in node.decorator_list}
    return bool(names & {"setter", "overload", "override"})


def forbidden_words(source: str) -> list[str]:
    """Complain of whatever runs text as code, or builds objects from bytes without a schema."""
    complaints = [
        f"line {line}: import of {name}"
        for line, name in _imports(source)
        if name.partition(".")[0] in FORBIDDEN_MODULES
    ]
    calls = (node for node in nodes_of(source) if isinstance(node, ast.Call))
    return complaints + [
        f"line {call.lineno}: {call.func.id}()"
        for call in calls
        if isinstance(call.func, ast.Name) and call.func.id in FORBIDDEN_CALLS
    ]


def build_probes(source: str) -> list[str]:
    """Complain of code that asks whether it is compiled: both builds must take the same paths."""
    return [
        f"line {number}: {match[0]}"
        for number, line in enumerate(source.splitlines(), 1)
        if (match := BUILD_PROBE.search(line))
    ]


def unclear_precedence(source: str) -> list[str]:
    """Complain of a shift or a bitwise operator that meets another operator without parentheses.

    Few readers know that `a << b - 1 & c` means `(a << (b - 1)) & c`.
    """
    return [
        f"line {operand.lineno}: put parentheses around {ast.unparse(operand)}"
        for node in nodes_of(source)
        if isinstance(node, ast.BinOp)
        for operand in _bare_operands(node)
        if len(operators := {type(node.op), type(operand.op)}) == 2 and operators & BIT_OPERATORS
    ]


def _bare_operands(node: ast.BinOp) -> Iterator[ast.BinOp]:
    """Yield the operands that are operations themselves and have no parentheses around them."""
    # The extent of an operation includes the parentheses of its operands, but not its own.
    for operand, edge in (
        (node.left, attrgetter("lineno", "col_offset")),
        (node.right, attrgetter("end_lineno", "end_col_offset")),
    ):
        if isinstance(operand, ast.BinOp) and edge(operand) == edge(node):
            yield operand


def _imports(source: str) -> Iterator[tuple[int, str]]:
    for node in nodes_of(source):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            # A relative import stays within its package.
            yield node.lineno, node.module if node.module and not node.level else "."


def imported_modules(source: str, package: str) -> set[str]:
    """Return the names of the modules of `package` that a module imports, for type checks too.

    `from package import name` counts as an import of the package and of a module `name`: whether
    there is one, the caller knows.
    """
    found = set()
    for node in nodes_of(source):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            found |= {node.module, *(f"{node.module}.{alias.name}" for alias in node.names)}
    return {name for name in found if name.partition(".")[0] == package}


def import_cycle(sources: Mapping[str, str]) -> list[str]:
    """Return the modules of one cycle of imports, the first one repeated at the end; [] for none.

    `sources` has the text of each module of a package by its full name.
    """
    imports = {
        module: imported_modules(source, module.partition(".")[0]) & sources.keys()
        for module, source in sources.items()
    }
    try:
        graphlib.TopologicalSorter(imports).prepare()
    except graphlib.CycleError as error:
        cycle: list[str] = error.args[1]
        return cycle
    return []


def declared_again(sources: Iterable[str]) -> list[str]:
    """Return the attributes that a class declares although a base of it does.

    Compiled, such a class shows each of them twice to the garbage collector, which then never frees
    what it refers to.
    """
    classes = {
        node.name: node
        for source in sources
        for node in nodes_of(source)
        if isinstance(node, ast.ClassDef)
    }
    return [
        f"{name}.{attribute} is declared in {base}, too"
        for name, node in classes.items()
        for base in _bases(node, classes)
        for attribute in sorted(_declared(node) & _declared(classes[base]))
    ]


def _bases(node: ast.ClassDef, classes: Mapping[str, ast.ClassDef]) -> Iterator[str]:
    for base in node.bases:
        name = ast.unparse(base).partition("[")[0].rpartition(".")[2]
        if name in classes and name != node.name:
            yield name
            yield from _bases(classes[name], classes)


def _declared(node: ast.ClassDef) -> set[str]:
    """Return what has a type in the class itself, or as an attribute of `self` in a method."""
    return {
        ast.unparse(each.target).removeprefix("self.")
        for each in ast.walk(node)
        if isinstance(each, ast.AnnAssign)
        and (each in node.body or ast.unparse(each.target).startswith("self."))
        and "ClassVar" not in ast.unparse(each.annotation)
    }


def impure_core(source: str) -> list[str]:
    """Report any access to clocks, disks, the network or randomness in the core."""
    complaints = []
    for line, name in _imports(source):
        top = name.partition(".")[0]
        is_allowed = top in sys.stdlib_module_names or top in CORE_THIRD_PARTY | {"rafter_core", ""}
        if top in CORE_FORBIDDEN or not is_allowed:
            complaints.append(f"line {line}: import of {name}")
    for node in nodes_of(source):
        # The generator is handed in; the module's own functions share one that is seeded by chance.
        is_chance = (
            isinstance(node, ast.Attribute)
            and isinstance(node.value, ast.Name)
            and node.value.id == "random"
            and node.attr != "Random"
        ) or (
            isinstance(node, ast.ImportFrom)
            and node.module == "random"
            and [alias.name for alias in node.names] != ["Random"]
        )
        if is_chance:
            assert isinstance(node, ast.Attribute | ast.ImportFrom)
            complaints.append(f"line {node.lineno}: {ast.unparse(node)}")
    return complaints


def unnamed_events(source: str) -> list[str]:
    """Complain of a logger that is not below `rafter`, and of a message with facts in its text."""
    complaints = []
    names = [[], ["f'rafter.{__name__}'"]]
    for call in (node for node in nodes_of(source) if isinstance(node, ast.Call)):
        function, arguments = ast.unparse(call.func), [ast.unparse(each) for each in call.args]
        logger, _, method = function.rpartition(".")
        if function == "logging.getLogger":
            is_wrong = arguments not in names
        elif function == "LogEvent":
            is_wrong = isinstance(call.args[0], ast.JoinedStr | ast.BinOp)
        elif logger == "logger" and method in LOG_CALLS:
            message = call.args[1 if method == "log" else 0]
            is_wrong = not (isinstance(message, ast.Name) or _is_event(message))
        else:
            is_wrong = False
        if is_wrong:
            complaints.append(f"line {call.lineno}: {function}({', '.join(arguments)})")
    return complaints


def _is_event(node: ast.expr) -> bool:
    return isinstance(node, ast.Call) and ast.unparse(node.func) == "LogEvent"


def misnamed_facts(source: str, taken: set[str] = LOG_LINE_FIELDS) -> list[str]:
    """Complain of a fact of a log event that would hide a field of the line."""
    return [
        f"line {call.lineno}: {fact.arg}"
        for call in nodes_of(source)
        if isinstance(call, ast.Call) and _is_event(call)
        for fact in call.keywords
        if fact.arg in taken
    ]


def home_paths(text: str) -> list[str]:
    """Complain of a path that exists on one person's machine alone."""
    return [match.group() for match in HOME_PATH.finditer(text)]


def broken_links(text: str, directory: Path) -> list[str]:
    """Complain of a link in Markdown to a file that does not exist."""
    targets = [match[1].partition("#")[0] for match in MARKDOWN_LINK.finditer(text)]
    return [
        target
        for target in targets
        if target and "://" not in target and not (directory / target).exists()
    ]


def missing_tests(text: str, root: Path) -> list[str]:
    """Complain of a test that a document names and that does not exist."""
    missing = []
    for match in NAMED_TEST.finditer(text):
        path = root / match[1]
        if not path.is_file() or f"def {match[2]}(" not in path.read_text(encoding="utf-8"):
            missing.append(match[0])
    return missing


def missing_code(text: str, root: Path) -> list[str]:
    """Complain of a function or a class that a document names and that does not exist there."""
    missing = []
    for match in NAMED_CODE.finditer(text):
        path = root / match[1]
        if not path.is_file() or match[2] not in _definitions(path.read_text(encoding="utf-8")):
            missing.append(match[0])
    return missing


def _definitions(source: str) -> set[str]:
    """Return the names of a module's functions and classes, and those of methods behind a dot."""
    names = set()
    for node in parsed(source).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.add(node.name)
        if isinstance(node, ast.ClassDef):
            names |= {
                f"{node.name}.{method.name}"
                for method in node.body
                if isinstance(method, ast.FunctionDef | ast.AsyncFunctionDef)
            }
    return names


def imported_tests(source: str) -> list[str]:
    """Complain of an import of a test module. What tests share belongs in a support module."""
    if not IMPORTED_TEST.search(source):  # parsing every test would take seconds
        return []
    return [
        ast.unparse(node)
        for node in nodes_of(source)
        if isinstance(node, ast.Import | ast.ImportFrom)
        and re.search(r"\btest_", ast.unparse(node))
    ]


# ---- applied to the repository ---------------------------------------------------------------


@pytest.mark.parametrize("module", modules(), ids=str)
def test_modules_keep_the_rules(module: Path) -> None:
    source = (ROOT / module).read_text(encoding="utf-8")
    assert long_parts(source) == []
    assert missing_docstrings(source) == []
    assert forbidden_words(source) == []
    assert module.as_posix() in BUILD_REPORTS or build_probes(source) == []
    assert unclear_precedence(source) == []
    assert unnamed_events(source) == []
    # A package says what it exports; in a module, private names begin with an underscore.
    assert module.name == "__init__.py" or "\n__all__ = " not in source
    in_shard = set() if module.parts[:2] == ("rafterd", "supervisor") else {"shard"}
    assert misnamed_facts(source, LOG_LINE_FIELDS | in_shard) == []


@pytest.mark.parametrize(
    "module", [path for path in modules() if path.parts[0] == "rafter_core"], ids=str
)
def test_the_core_stays_pure(module: Path) -> None:
    assert impure_core((ROOT / module).read_text(encoding="utf-8")) == []


@pytest.mark.parametrize("package", ROOMS)
def test_modules_do_not_import_each_other_in_a_circle(package: str) -> None:
    sources = {
        ".".join(path.with_suffix("").parts).removesuffix(".__init__"): (ROOT / path).read_text()
        for path in modules()
        if path.parts[0] == package
    }
    assert import_cycle(sources) == []


@pytest.mark.slow
def test_no_class_declares_what_its_base_does() -> None:
    assert declared_again(module.read_text(encoding="utf-8") for module in modules()) == []


def test_no_file_imports_a_test_module() -> None:
    found = {
        str(path.relative_to(ROOT)): complaints
        for path in text_files()
        if path.suffix == ".py" and (complaints := imported_tests(path.read_text("utf-8")))
    }
    assert found == {}


@pytest.mark.parametrize(("folder", "package"), TEST_FOLDERS.items())
def test_test_folders_mirror_the_source(folder: str, package: str) -> None:
    tests = ROOT / "tests" / folder
    folders = {path.parent.relative_to(tests) for path in tests.rglob("*.py")}
    assert folders
    assert [each for each in folders if not (ROOT / package / each / "__init__.py").exists()] == []


def test_no_file_names_somebodys_home() -> None:
    found = {}
    for path in text_files():
        if complaints := home_paths(path.read_text(encoding="utf-8")):
            found[str(path.relative_to(ROOT))] = complaints
    assert found == {}


def test_no_file_installs_rafter_by_its_name_which_is_another_project_on_pypi() -> None:
    by_name = re.compile(r"pip3? install\s+(?:-\S+ )*['\"]?rafter(?![\w/-])")
    assert [path for path in text_files() if by_name.search(path.read_text("utf-8"))] == []


def test_links_between_documents_lead_somewhere() -> None:
    broken = {}
    for path in text_files():
        if path.suffix == ".md":
            missing = broken_links(path.read_text(encoding="utf-8"), path.parent)
            if missing:
                broken[str(path.relative_to(ROOT))] = missing
    assert broken == {}


def test_tests_named_in_documents_exist() -> None:
    missing = {}
    for path in text_files():
        if path.suffix == ".md":
            complaints = missing_tests(path.read_text(encoding="utf-8"), ROOT)
            if complaints:
                missing[str(path.relative_to(ROOT))] = complaints
    assert missing == {}


def test_functions_named_in_documents_exist() -> None:
    missing = {}
    for path in text_files():
        if path.suffix == ".md":
            complaints = missing_code(path.read_text(encoding="utf-8"), ROOT)
            if complaints:
                missing[str(path.relative_to(ROOT))] = complaints
    assert missing == {}


def test_the_write_path_is_described_from_socket_to_disk_and_back() -> None:
    text = (ROOT / "docs" / "architecture.md").read_text(encoding="utf-8")
    _, _, way = text.partition("## Write path")
    named = [match[2] for match in NAMED_CODE.finditer(way)]
    ends = ["RespConnection.data_received", "WriteJob.run", "ClientFront.flush_replies"]
    assert [name for name in named if name in ends] == ends


def test_every_package_is_typed() -> None:
    assert [room for room in ROOMS if not (ROOT / room / "py.typed").is_file()] == []


# ---- the rules find what breaks them ---------------------------------------------------------


@pytest.mark.parametrize(
    ("rule", "source"),
    [
        (long_parts, "# " + "x" * 99),
        (long_parts, "\n" * 801),
        (long_parts, "async def f():\n" + "    pass\n" * 70),
        (missing_docstrings, "x = 1"),
        (missing_docstrings, '"""M."""\ndef f(): ...'),
        (missing_docstrings, '"""M."""\nasync def f(): ...'),
        (forbidden_words, "import pickle"),
        (forbidden_words, "from yaml import load"),
        (forbidden_words, "def f():\n    import marshal as m"),
        (forbidden_words, "print(eval(x))"),
        (build_probes, "from rafter_kv.compilation import is_compiled as is_fast"),
        (build_probes, "SIZE = 512 if compilation.is_compiled() else 32"),
        (build_probes, "isinstance(walk, types.BuiltinFunctionType)"),
        (unclear_precedence, "a << b - 1"),
        (unclear_precedence, "a >> 8 & 255"),
        (unclear_precedence, "(a + 1) * (b) & c"),
        (unclear_precedence, "f(a\n  | (b) << (8))"),
        (impure_core, "import time"),
        (impure_core, "from os import path"),
        (impure_core, "import asyncio.streams"),
        (impure_core, "from rafter_storage.index import x"),
        (impure_core, "import uvloop"),
        (impure_core, "import random\nrandom.random()"),
        (impure_core, "from random import choice"),
        (unnamed_events, "logger = logging.getLogger(__name__)"),
        (unnamed_events, "logger.info('group %d', 3)"),
        (unnamed_events, "logger.log(level, 'stopped')"),
        (unnamed_events, "logger.info(LogEvent(f'group {group}'))"),
        (misnamed_facts, "LogEvent('leader changed', node=2)"),
        (imported_tests, "from tests.kv.test_slots import KEYS"),
        (imported_tests, "from tests.kv import (\n    fibers,\n    test_slots,\n)"),
        (imported_tests, "def f():\n    import tests.kv.test_slots"),
        (imported_tests, "from .test_slots import KEYS"),
        (home_paths, "see /" + "home/somebody/x"),
        (home_paths, "'/" + "root/x'"),
    ],
)
def test_a_rule_finds_violations(rule: Callable[[str], list[str]], source: str) -> None:
    assert len(rule(source)) == 1


@pytest.mark.parametrize(
    ("rule", "source"),
    [
        (long_parts, "# " + "x" * 98 + "\n" * 799),
        (long_parts, "def f():\n" + "    pass\n" * 69),
        (missing_docstrings, ""),
        (missing_docstrings, '"""M."""\ndef _f(): ...\nclass _C:\n    def f(self): ...'),
        (forbidden_words, "os.execv(a, b); literal_eval(c); text = 'pickle'"),
        (build_probes, "from rafter_kv.compilation import describe  # whether it is compiled"),
        (unclear_precedence, "(a << (b - 1)) & c; a | b | (c << 8); a + b * c; x: A | B | None"),
        (impure_core, "import random\ndef f(g: random.Random): ...\nfrom . import log"),
        (impure_core, "import msgpack, xxhash, enum\nfrom rafter_core.log import Log"),
        (unnamed_events, "logger = logging.getLogger(f'rafter.{__name__}')"),
        (unnamed_events, "logger.log(level, LogEvent('stopped', shard=1)); logger.info(event)"),
        (misnamed_facts, "LogEvent('leader changed', leader=2, **facts)"),
        (imported_tests, "from tests.kv.kit import latest_slot  # as in test_slots.py"),
        (home_paths, "https://example.org/home/page ./home/x /homes/x"),
    ],
)
def test_a_rule_accepts_conforming_input(rule: Callable[[str], list[str]], source: str) -> None:
    assert rule(source) == []


def test_a_broken_link_is_found() -> None:
    text = "[a](gone.md) [b](README.md#part) [c](https://example.org/x.md) [d](#here)"
    assert broken_links(text, ROOT) == ["gone.md"]


def test_a_named_test_that_is_missing_is_found() -> None:
    this = "tests/test_tidy.py::test_a_named_test_that_is_missing_is_found"
    gone = ["tests/test_tidy.py::test_a_named_test", "tests/test_gone.py::test_a"]
    assert missing_tests(f"| `{this}` | {' '.join(gone)} tests/test_tidy.py", ROOT) == gone


def test_a_named_function_that_is_missing_is_found() -> None:
    there = [
        "`tests/test_tidy.py` · `missing_code`",
        "`rafterd/multiraft/routing/router.py` · `Router`",
        "`rafterd/multiraft/routing/router.py` · `Router.submit`",
    ]
    gone = [
        "`tests/test_tidy.py` · `missing_cod`",
        "`tests/test_gone.py` · `f`",
        "`rafterd/multiraft/routing/router.py` · `submit`",
    ]
    assert missing_code("\n".join(there + gone), ROOT) == gone


@pytest.mark.parametrize(
    "source",
    [
        "import p.a",
        "from p.a import x",
        "from p import a",
        "if TYPE_CHECKING:\n    from p.a import x",
        "def f():\n    from p.a import x",
        # The package imports `a`, which is on the way to `b`.
        "from p import x",
    ],
)
def test_a_cycle_of_imports_is_found(source: str) -> None:
    sources = {"p": "from p.a import x", "p.a": "import p.b", "p.b": source}
    cycle = import_cycle(sources)
    assert cycle[0] == cycle[-1]
    assert {"p.a", "p.b"} <= set(cycle)
    assert import_cycle(sources | {"p.b": "import q.a\nfrom q import a"}) == []


def test_an_attribute_that_is_declared_again_is_found() -> None:
    base = "class Base:\n    a: int\n    b: int\n"
    kept = "class Kept(Base):\n    def __init__(self):\n        self.a = 1\n        b: int = 2\n"
    again = "class Again(Kept):\n    def __init__(self):\n        self.b: int = 2\n"
    assert declared_again([base, kept]) == []
    assert declared_again([base, kept, again]) == ["Again.b is declared in Base, too"]
