"""Prints canonical text with the white space that JSON.GET asks for."""

import re
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.data.json.nodes import characters_end
from rafter_kv.data.json.output import Output
from rafter_kv.data.json.scanning import QUOTE

_TOKEN: Final = re.compile(rb'\[\]|\{\}|[-+.\w]+|"[^"\\]{0,256}"|.')
_TOKEN_COST: Final = 4


def indent(
    text: bytes, output: Output, indentation: bytes, newline: bytes, space: bytes
) -> Incremental[None]:
    """Write a text with each child on a line of its own, and `space` after each colon."""
    at = depth = 0
    while at < len(text):
        match = _TOKEN.match(text, at)
        assert match is not None, "canonical text has no line feed"
        token, end = match[0], match.end()
        if token == b'"':
            while text[end] != QUOTE:
                begin, end = end, characters_end(text, end)
                yield (end - begin) // 32
            end += 1
        is_closing = token in (b"]", b"}")
        if not is_closing:
            output.copy(text, at, end)
        if is_closing or token in (b"[", b"{", b","):
            depth += -1 if is_closing else 0 if token == b"," else 1
            output.add(newline)
            for _ in range(depth if indentation else 0):
                output.add(indentation)
            yield depth
        if is_closing:
            output.add(token)
        elif token == b":":
            output.add(space)
        at = end
        yield _TOKEN_COST
