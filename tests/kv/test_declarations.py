"""Each command is declared once, beside its handler, so adding one changes one source file."""

import ast
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest

from rafter_kv.data.commands.declare import Declarations
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.server.commands.table import COMMANDS

ROOT = Path(__file__).parents[2]
DECLARED = [
    (spec.name, path)
    for path in sorted(ROOT.glob("rafter_kv/*/commands/[a-z]*.py"))
    for value in vars(import_module(f"rafter_kv.{path.parts[-3]}.commands.{path.stem}")).values()
    if isinstance(value, Declarations)
    for spec in value.specs
]
HOMES = dict(DECLARED)
TABLE_NAMES_MIN = 3
"""Code may treat one command, or a pair such as PUBLISH and SPUBLISH, as a special case."""
EXEMPT = {
    "rafter_kv/data/legacy/": "frozen with feature level 1",
    "rafter_kv/data/commands/declare.py": "LEVEL_0_COMMANDS is frozen",
    "rafter_kv/data/commands/bitfields.py": "GET, SET and INCRBY are options of BITFIELD",
    "rafter_kv/tools/importing/follower.py": "describes the replication stream of Redis",
    "rafter_kv/tools/importing/propagated.py": "likewise",
    "rafter_kv/client/": "the client does not load the server",
    "rafterd/sentinel/port.py": "the Sentinel port has its own commands",
}


def name_tables(source: str, path: Path) -> Iterator[int]:
    """Yield the lines of literals that mostly list commands declared in other modules."""
    for node in ast.walk(ast.parse(source)):
        items = node.keys if isinstance(node, ast.Dict) else getattr(node, "elts", [node])
        values = [item.value for item in items if isinstance(item, ast.Constant)]
        texts = [
            each.encode(errors="replace") if isinstance(each, str) else each for each in values
        ]
        words = [word for text in texts if isinstance(text, bytes) for word in text.split()]
        foreign = [word for word in words if HOMES.get(word, path) != path]
        if len(foreign) >= TABLE_NAMES_MIN and 2 * len(foreign) > len(words):
            assert isinstance(node, ast.expr)
            yield node.lineno


def test_every_declaration_is_unique_and_reaches_the_tables() -> None:
    served = {part.name for spec in COMMANDS.values() for part in (spec, *spec.subcommands)}
    internal = DATA_COMMANDS.keys() - served
    expected = b"EVENTS EVICT WRITER FEEDCREATE FEEDDROP FEEDLIST FEEDRENEW FEEDDELIVER FEEDCONFIRM"
    assert internal == {
        b"RAFTER." + name for name in [*expected.split(), b"FEEDTRIM", b"SEARCH", b"UNDEFINE"]
    }
    names = [name for name in served | internal if not name.endswith(b"|HELP")]
    assert sorted(name for name, _ in DECLARED) == sorted(names)


@pytest.mark.slow
def test_no_module_lists_the_commands_of_other_modules() -> None:
    found = [
        f"{name}:{line}"
        for path in [*ROOT.glob("rafter_kv/**/*.py"), *ROOT.glob("rafterd/**/*.py")]
        if not (name := str(path.relative_to(ROOT))).startswith(tuple(EXEMPT))
        for line in name_tables(path.read_text(encoding="utf-8"), path)
    ]
    assert found == [], "declare a Trait or a field of CommandSpec, and derive the table from it"


@pytest.mark.parametrize(
    "source",
    [
        '{b"GET": 1, b"SET": 2, b"MGET": 3}',
        'x in ("GET", "SET", "MGET")',
        'b"GET SET MGET".split()',
    ],
)
def test_a_table_of_names_is_found_unless_it_is_beside_the_handlers(source: str) -> None:
    assert [*name_tables(source, HOMES[b"HSET"])] == [1]
    assert [*name_tables(source, HOMES[b"SET"])] == []
