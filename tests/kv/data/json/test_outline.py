"""What a replica remembers of a long document saves time, and changes nothing else."""

import json
import random
from itertools import pairwise

import pytest

from rafter_core.slices import finish
from rafter_kv.data.commands.json_access import read_root
from rafter_kv.data.json.nodes import Node, length_of, root_of
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.json.paths import Evaluation
from rafter_kv.data.json_outline import BLOCK_BYTES
from rafter_kv.results import LongCommand
from tests.kv.data.json.kit import NAMES, Documents, random_value, text_of
from tests.support.scale import scaled


def root_in(documents: Documents) -> Node:
    root = finish(read_root(documents.keyspace, b"k", 1000))
    assert root is not None
    return root


def outcome(root: Node, path: str) -> object:
    evaluation = Evaluation(root)
    nodes = finish(evaluation.matches(parse_path(path.encode()).query))
    places = [(node.head, node.begin, node.end, node.depth) for node in nodes]
    lengths = [finish(length_of(node)) for node in nodes if node.has_children]
    return places, lengths, evaluation.budget.spent


def any_value(draw: random.Random) -> object:
    """Return a value that may be longer than a block, and have escapes across its bounds."""
    kind, count = draw.randrange(12), draw.randrange(1500)
    if kind == 0:
        return draw.choice(["\\", '"', '\\"],', "x"]) * count
    return (
        [random_value(draw, 2) for _ in range(count // 10)] if kind == 1 else random_value(draw, 2)
    )


def any_path(draw: random.Random, value: object) -> str:
    path = "$"
    while value and isinstance(value, (list, dict)) and (path == "$" or draw.random() < 0.6):
        size = len(value)
        key = draw.choice([*value]) if isinstance(value, dict) else draw.randrange(-size, size)
        path, value = f"{path}[{json.dumps(key)}]", value[key]
    return path


def any_write(draw: random.Random, value: object) -> tuple[str, ...]:
    path, index = any_path(draw, value), str(draw.randint(-30, 30))
    array, new = draw.choice([path, "$.list", "$.deep.list"]), json.dumps(any_value(draw))
    inner, name = f"{array}[{index}]", json.dumps(draw.choice(NAMES))
    return draw.choice([
        ("JSON.SET k", inner, new), ("JSON.SET k", f"{path}[{name}]", new),
        ("JSON.MSET k", inner, new, "k", "$.last", new), ("JSON.CLEAR k", inner),
        ("JSON.MERGE k", "$.deep", f'{{"a":{new}}}'), ("JSON.DEL k", inner),
        ("JSON.DEL k", f"{array}[{index}::23]"), ("JSON.ARRAPPEND k", array, new, "1"),
        ("JSON.ARRINSERT k", array, index, new), ("JSON.ARRPOP k", array),
        ("JSON.ARRPOP k", array, index), ("JSON.ARRTRIM k", array, "2", "-2"),
        ("JSON.STRAPPEND k", path, r'"\\\"]"'), ("JSON.NUMINCRBY k", f"{array}[::9]", "99"),
    ])  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(1, 40)))
def test_an_outline_changes_no_reply_match_or_step(seed: int) -> None:
    draw = random.Random(seed)
    first, second = ([any_value(draw) for _ in range(50)] for _ in range(2))
    old = Documents(text_of({"list": first, "deep": {"list": second, "a": 1}, "last": 0}))
    for _ in range(40):
        text = old.text
        new, value = Documents(text), json.loads(text)
        for path in (any_path(draw, value), "$.last", "$.deep.a", "$.deep.list[-1]"):
            assert outcome(root_in(old), path) == outcome(root_of(text.encode()), path), path
        write = any_write(draw, value)
        assert old.run(*write) == new.run(*write), write
        assert old.text == new.text, write
        outline = root_in(old).outline
        assert outline is not None
        *sizes, last = [end - begin for begin, end in pairwise(outline.bounds)]
        assert BLOCK_BYTES // 2 <= min(sizes) <= max(*sizes, last) < 2 * BLOCK_BYTES
        assert sum(sizes) + last == len(old.text.encode())


@pytest.mark.parametrize(
    "line",
    [
        "GET k $.list[9000].n", "SET k $.list[5000].n 12345", "SET k $.list[5000].new 1",
        "ARRAPPEND k $.list 1", "ARRINSERT k $.list 7 1", "ARRPOP k $.list", "ARRLEN k $.list",
        "ARRTRIM k $.list 1 -2", "DEL k $.list[70]", 'MERGE k $.list[9] {"a":1}',
    ],
)  # fmt: skip
def test_a_long_document_is_scanned_only_once(line: str) -> None:
    documents = Documents(b'{"list":[%b0]}' % (b'{"n":1,"tags":["a","b"]},' * 10_000))
    size_bytes = documents.run("MEMORY|USAGE USAGE k")
    assert isinstance(size_bytes, int)
    assert isinstance(documents.begin("JSON.ARRLEN k $.list"), LongCommand)
    assert documents.run("JSON.ARRLEN k $.list") == [10_001]
    assert documents.run("MEMORY|USAGE USAGE k") == size_bytes
    for _ in range(3):
        result = documents.begin(f"JSON.{line}")
        assert not isinstance(result, LongCommand)
        assert result == "+OK" or not isinstance(result, str)
