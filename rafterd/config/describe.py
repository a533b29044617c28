"""Text about the configuration: the values that a key allows, and the configuration as TOML."""

from __future__ import annotations

import ast
import functools
import json
from collections.abc import Container, Mapping
from inspect import getsource
from itertools import pairwise
from typing import Final

from msgspec import inspect

from rafter_kv.terminal.printing import printable
from rafterd.config.schema import NOT_SHOWN, SECTIONS, SETTINGS, Config, is_secret
from rafterd.config.size_limits import default_sizes
from rafterd.multiraft.declarations import Declaration, Section

LEFT_UNSET: Final = frozenset(
    (
        "client.announce_mode",
        "client.script_cpu_seconds",
        "client.script_total_cpu_seconds",
        "cluster.raise_replication",
        "cluster.replication",
        *default_sizes({}),
    )
)
"""Settings that generated files have only as comments, since stating the default would change it.

It follows other settings, or others follow whether it is set.
"""


def help_text(setting: Declaration) -> str:
    """Return the docstring of a setting's field, as one line. It is read from the source."""
    texts = _docstrings(SECTIONS[setting.section])
    return " ".join(texts[setting.name].split())


@functools.cache
def _docstrings(section: type) -> dict[str, str]:
    return {
        ast.unparse(field.target): ast.literal_eval(text.value)
        for base in section.__mro__
        if issubclass(base, Section)
        for node in ast.iter_child_nodes(ast.parse(getsource(base)))
        for field, text in pairwise(ast.iter_child_nodes(node))
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr)
    }


def describe_type(expected: object) -> str:
    """Return the values that the type of a key allows, in words for an error message."""
    return _describe(inspect.type_info(expected))


def section_header(section: str, set_keys: Container[str] = ()) -> str:
    """Return a section's header. An unused one that the last release refuses is a comment."""
    settings = [each for each in SETTINGS.values() if each.section == section]
    is_unused = all(each.is_new and each.key not in set_keys for each in settings)
    return f"# [{section}]" if is_unused else f"[{section}]"


def to_toml(config: Config, origins: Mapping[str, str]) -> str:
    """Return the whole configuration as TOML, with a comment on where each set key comes from.

    The text is a configuration file with the same effect. Values that were derived from other
    settings or from the machine are comments, so that they follow when the file is edited or
    copied. Passwords are left out: a node refuses the file until the operator has put them in.
    """
    lines: list[str] = []
    for section, content in SECTIONS.items():
        lines.append(section_header(section, origins))
        for name in content.__struct_fields__:
            key = f"{section}.{name}"
            value = SETTINGS[key].value(config)
            if key == "cluster.groups" and config.cluster.is_automatic:
                value = 0
            line = f"{name} = {_toml_value(NOT_SHOWN if value and is_secret(key) else value)}"
            if key in origins:
                line = f"{line}  # {printable(origins[key])}"
            elif SETTINGS[key].is_new or key in LEFT_UNSET or key == "node.shards":
                line = f"# {line}"
            lines.append(line)
        lines.append("")
    return "\n".join(lines)


def _describe(info: inspect.Type) -> str:
    match info:
        case inspect.IntType(ge=None, le=None):
            return "an integer"
        case inspect.IntType(ge=low, le=high):
            return f"an integer from {low} to {high}"
        case inspect.FloatType(ge=low, le=high):
            return f"a number from {low} to {high}"
        case inspect.BoolType():
            return "true or false"
        case inspect.LiteralType(values=values):
            return " or ".join(_toml_value(value) for value in sorted(map(str, values)))
        case inspect.StrType(pattern=pattern) if pattern is not None:
            return f"a string of the form {pattern}"
        case inspect.StrType(min_length=low, max_length=high) if high is not None:
            return f"a string of {low or 0} to {high} characters"
        case inspect.StrType():
            return "a string"
        case inspect.UnionType(types=types):
            return " or ".join(_describe(item) for item in types)
        case inspect.ListType(item_type=item, max_length=high):
            return f"a list of at most {high} items, each {_describe(item)}"
        case _:
            raise AssertionError(f"a key of an undescribed type: {info!r}")


def _toml_value(value: object) -> str:
    match value:
        case bool():
            return "true" if value else "false"
        case int() | float():
            return repr(value)
        case str():
            # The escapes of JSON are valid in TOML. JSON does not escape all control characters.
            return "".join(
                character if character.isprintable() else f"\\U{ord(character):08x}"
                for character in json.dumps(value, ensure_ascii=False)
            )
        case list():
            return "[" + ", ".join(_toml_value(item) for item in value) + "]"
        case _:
            raise AssertionError(f"a value of an unexpected type: {value!r}")
