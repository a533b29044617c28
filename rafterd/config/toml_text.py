"""A TOML parser whose errors explain the usual mistakes of hand-written files.

The messages never contain a value, as that may be a password.
"""

from __future__ import annotations

import re
import tomllib
import unicodedata
from typing import Any

_POSITION = re.compile(r" \(at line (\d+), column \d+\)$")
_CODE_FENCE = re.compile(r"[ \t]*(```|~~~)")
_NOT_ASCII = re.compile(r"""
    "(?:\\.|[^"\\])*" | '[^']*' | \#.*  # any character is allowed here
    | ([^\x20-\x7e\t])
""", re.VERBOSE)  # fmt: skip
_UNQUOTED_VALUE = re.compile(
    r"\s*[\w.-]+\s*=\s*([A-Za-z/.~$][^\s,#]*|\d[\d.]*[.:]\d[\w.:]*)\s*(#.*)?", re.ASCII
)
_YAML_KEY = re.compile(r"\s*[\w.-]+\s*:", re.ASCII)


class TomlTextError(ValueError):
    """The text is not valid TOML. `line` is the line of the error, None if that is not known."""

    def __init__(self, message: str, line: int | None) -> None:
        super().__init__(message)
        self.line = line


def parse_toml(text: str) -> dict[str, Any]:
    """Parse TOML. Raises TomlTextError."""
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise TomlTextError("brackets are nested too deeply", None) from None
    except tomllib.TOMLDecodeError as error:
        position = _POSITION.search(str(error))
        if position is None:
            raise TomlTextError(str(error), None) from None
        number = int(position[1])
        hint = _hint(text.split("\n")[number - 1].rstrip("\r"))
        raise TomlTextError(hint or str(error).removesuffix(position[0]), number) from None


def _hint(line: str) -> str | None:
    """Return the likely mistake in an invalid line; None if it is none of the usual mistakes."""
    if "\r" in line:
        return (
            "lines end in a control character (U+000D) alone: save it with Unix line endings (LF)"
        )
    if _CODE_FENCE.match(line):
        return "this line is a Markdown code fence: remove it"
    if bare := _UNQUOTED_VALUE.fullmatch(line):
        if bare[1].lower() in {"true", "false"}:
            return "true and false must be lowercase"
        return 'the value is text and needs quotes around it: key = "value"'
    for found in _NOT_ASCII.finditer(line):
        if found[1]:
            return _describe_character(found[1])
    return "a key and its value are joined by '=', not by ':'" if _YAML_KEY.match(line) else None


def _describe_character(character: str) -> str:
    name = unicodedata.name(character, "a control character").lower()
    code = f"U+{ord(character):04X}"
    if "quotation mark" in name:
        return f'there is a typographic quotation mark ({code}): use "'
    if character == "\xa0":
        return f"there is a non-breaking space ({code}): use an ordinary one"
    return f"this character is allowed only in quoted strings: {name} ({code})"
