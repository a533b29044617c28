"""Random documents, and short ways to call the parser, paths and commands."""

import json
import random
from typing import Any

from rafter_core.slices import finish
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.json.parser import Parser, canonical
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.json.paths import select
from rafter_kv.data.json.scanning import DEPTH_MAX
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import CommandError, LongResult, Result

BYTES_MAX = 64 << 20
NAMES = ("a", "b", "c", "é", ",", '"a":', "\\", "")
SCALARS = (
    0, 1, 2, -1, 1.0, 2.5, 1e-7, 2**63, True, False, None, "", "a", "ab", "é😀", '"a":1', "]},[{",
    "\\", '\\"', "\n",
)  # fmt: skip


def random_value(draw: random.Random, depth: int = 4, width: int = 5) -> Any:
    """Return a value whose strings look like the punctuation around them."""
    kind = draw.randrange(5) if depth else 4
    count = draw.randint(0, width)
    if kind < 2:
        return [random_value(draw, depth - 1, width) for _ in range(count)]
    if kind < 4:
        return {draw.choice(NAMES): random_value(draw, depth - 1, width) for _ in range(count)}
    scalar = draw.choice(SCALARS)
    return scalar * 300 if isinstance(scalar, str) and draw.random() < 0.03 else scalar


def parsed(text: bytes) -> bytes | str:
    """Return the canonical text, or the error."""
    try:
        return finish(canonical(text, BYTES_MAX))
    except CommandError as error:
        return error.line


def parsed_by_tokens(text: bytes) -> bytes | str:
    """Like `parsed`, without any library."""
    try:
        return finish(Parser(text, BYTES_MAX, DEPTH_MAX, takes_shortcuts=False).parse())
    except CommandError as error:
        return error.line


def text_of(value: object) -> bytes:
    return finish(canonical(json.dumps(value).encode(), BYTES_MAX))


def selected(path: str, text: bytes) -> list[bytes]:
    return [node.text() for node in finish(select(parse_path(path.encode()), text))]


class Documents:
    """A keyspace that takes commands as lines. Further words may contain spaces."""

    def __init__(self, text: str | bytes = "") -> None:
        self.keyspace = KeySpace()
        if text:
            assert self.run("JSON.SET k $", text) == "+OK"

    def begin(self, line: str, *more: str | bytes) -> Result:
        words = [
            each.encode() if isinstance(each, str) else each for each in (*line.split(), *more)
        ]
        if words[0] == b"JSON.DEBUG":
            words[0] += b"|" + words[1]
        try:
            return OPERATIONS[words[0]](self.keyspace, words, 1000)
        except CommandError as error:
            return error.line

    def run(self, line: str, *more: str | bytes) -> Any:
        result = self.begin(line, *more)
        return result.whole() if isinstance(result, LongResult) else result

    @property
    def text(self) -> str:
        reply: bytes = self.run("JSON.GET k")
        return reply.decode()
