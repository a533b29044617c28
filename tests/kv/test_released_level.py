"""Nothing is added to a released feature level, since its nodes would not know it.

`released_level.json` lists what the last release has. After raising `RELEASED_LEVEL`, write it
again with `python -m tests.kv.test_released_level`.
"""

import ast
import json
import re
from pathlib import Path

import pytest

from rafter_core import features
from rafter_core.features import FEATURE_LEVEL, RELEASED_LEVEL
from rafter_kv.data import commands
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.server.commands.table import COMMANDS

PATH = Path(__file__).with_name("released_level.json")
SPECS = {
    each.name.decode(): each
    for spec in (*COMMANDS.values(), *DATA_COMMANDS.values())
    for each in (spec, *spec.subcommands)
}
OPTIONS = {
    "SET k v IFEQ w": 1,
    "HSCAN k 0 NOVALUES": 2,
    "XREAD STREAMS k +": 2,
    "BITOP DIFF k a b": 4,
    "XADD k IDMP p i * f v": 4,
    "XADD k DELREF MAXLEN 1 * f v": 4,
    "XTRIM k MAXLEN 1 ACKED": 4,
    "XREADGROUP GROUP g c CLAIM 1 STREAMS k >": 4,
    "JSON.GET k INDENT a NEWLINE b SPACE c NOESCAPE": 5,
    "JSON.GET k FORMAT STRING FORMAT STRINGS FORMAT EXPAND": 6,
    "BF.INSERT k CAPACITY 1 ERROR 0.1 EXPANSION 1 NOCREATE NONSCALING ITEMS a": 7,
    "BF.INFO k SIZE": 7,
    "BF.INFO k FILTERS": 7,
}
"""Commands with an option that raises their level. Every unreleased option needs one."""


def command_levels():
    return {
        name: spec.needed_level([spec.name, *[b"0"] * (abs(spec.arity) - 1)])
        for name, spec in SPECS.items()
    } | {"RAFTER.FINALIZE": SPECS["RAFTER.FINALIZE"].level}  # it runs earlier, to raise the level


def feature_levels():
    levels = {name: level for name, level in vars(features).items() if name.endswith("_LEVEL")}
    del levels["FEATURE_LEVEL"], levels["RELEASED_LEVEL"]
    return levels


def keywords():
    """Return the upper-case words that the data commands look for, except command names."""
    words = {
        node.value.decode()
        for path in Path(commands.__file__).parent.glob("*.py")
        for node in ast.walk(ast.parse(path.read_bytes()))
        if isinstance(node, ast.Constant)
        and isinstance(node.value, bytes)
        and re.fullmatch(rb"[A-Z][A-Z.-]+", node.value)
    }
    return words - SPECS.keys()


def released(levels):
    return {name: level for name, level in sorted(levels.items()) if level <= RELEASED_LEVEL}


def stored(section):
    return json.loads(PATH.read_bytes())[section]


def test_the_list_is_that_of_the_released_level():
    assert stored("level") == RELEASED_LEVEL <= FEATURE_LEVEL


def test_the_released_levels_have_exactly_their_commands_and_subcommands():
    assert released(command_levels()) == stored("commands"), "declare the unreleased `level`"


def test_the_released_levels_have_exactly_their_features():
    assert released(feature_levels()) == stored("features"), "use the unreleased level"


@pytest.mark.slow
def test_a_new_option_needs_the_unreleased_level():
    unreleased = " ".join(line for line, level in OPTIONS.items() if level > RELEASED_LEVEL)
    new = keywords() - {*stored("keywords"), *unreleased.split()}
    assert not new, "give the command a `find_level`, and add an example to OPTIONS"


@pytest.mark.parametrize(("line", "level"), OPTIONS.items())
def test_an_option_keeps_its_level(line, level):
    assert SPECS[line.split()[0]].needed_level(line.encode().split()) == level


if __name__ == "__main__":
    sections = {
        "level": RELEASED_LEVEL,
        "features": released(feature_levels()),
        "commands": released(command_levels()),
        "keywords": sorted(keywords()),
    }
    PATH.write_text(json.dumps(sections, indent=0) + "\n")
