"""Text about the configuration: the values that a key allows, and the configuration as TOML."""

from __future__ import annotations

import json
from collections.abc import Mapping

import msgspec
from msgspec import inspect

from rafter_kv.command_line.printing import printable
from rafterd.config.schema import NOT_SHOWN, Config, is_secret


def describe_type(expected: object) -> str:
    """Return the values that the type of a key allows, in words for an error message."""
    return _describe(inspect.type_info(expected))


def to_toml(config: Config, origins: Mapping[str, str]) -> str:
    """Return the whole configuration as TOML, with a comment on where each set key comes from.

    The text is a configuration file with the same effect. Passwords are left out: a node refuses
    the file until the operator has put the password in.
    """
    lines: list[str] = []
    for section in msgspec.structs.fields(Config):
        lines.append(f"[{section.name}]")
        content = getattr(config, section.name)
        for field in msgspec.structs.fields(section.type):
            key = f"{section.name}.{field.name}"
            value = getattr(content, field.name)
            if key == "cluster.groups" and config.cluster.is_automatic:
                value = 0
            line = f"{field.name} = {_toml_value(NOT_SHOWN if value and is_secret(key) else value)}"
            if key in origins:
                line += f"  # {printable(origins[key])}"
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
