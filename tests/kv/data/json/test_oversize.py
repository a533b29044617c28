import random

import pytest

from rafter_core.slices import finish
from rafter_kv.data.json import oversize
from rafter_kv.data.json.nodes import ARRAY, OBJECT, STRING, root_of
from rafter_kv.data.json.parser import TOO_LARGE
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.state.databases import Databases
from rafter_kv.results import CommandError, LongCommand
from tests.kv.data.json.kit import Documents, random_value, selected, text_of


@pytest.mark.slow
@pytest.mark.parametrize("path", ["$[*].x", "$[*].x[0]", "$[*].*[*]"])
def test_an_oversized_set_within_all_elements_visits_none(path: str) -> None:
    count, value = 20_000, b'"%b"' % (b"x" * 30_000)
    documents = Documents(b"[%b0]" % (b'{"x":[0]},' * count))
    result = documents.begin(f"JSON.SET k {path}", value)
    assert isinstance(result, LongCommand)
    assert sum(result.executed()) < 2 * count
    assert documents.run(f"JSON.SET k {path}", value) == TOO_LARGE


WRITES = {"SET": "", "MERGE": OBJECT, "ARRAPPEND": ARRAY, "STRAPPEND": STRING}
PATHS = (
    "$.*", "$.*.a", "$.*['é'][-1]", "$.*.*[1]", "$.*['\"a\":'].*", "$..*", "$..a", "$..a..[0,-1]",
    "$..[1:]", "$..[::-2,::0]", "$[*,*]['a','a','']", "$[3:50:2,-1,'0']..*", "$..[?(@.a)]",
    "$..[?(!@[1].b)]", "$..[?(@>1||@<='a')]", "$..[?(@[0]!=1&&@[-1]>=true)]", "$..[?(@.a==null)]",
    "$..[?(@[0]<=@[1])]", "$..[?(@.a!=@.b)]", "$..[?(@=~'^a')]", "$.*[?(@..a)]", "$..[?(@.*==2)]",
    "$..[?(@==$[1]||@==$['1'])]", "$..[?(@==9223372036854775808)]", "$..[?(@==1)]",
)  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("is_object", [False, True])
def test_it_refuses_exactly_what_does_not_fit(monkeypatch, path: str, is_object: bool) -> None:
    draw = random.Random(1)
    values = [random_value(draw, 3) for _ in range(25)]
    values += [[0, True], {"a": None, "é": [[]]}, [[1], [1.0]], [[1], [2]], [2]]
    text = text_of(dict(enumerate(values)) if is_object else values)
    query, value = parse_path(path.encode()).query, b'"%b"' % (b"x" * 2000)
    assert selected(path, text)
    monkeypatch.setattr(oversize, "_WINDOW_BYTES", 101)
    for name, kind in WRITES.items():
        documents = Documents(text)
        documents.run(f"JSON.{name} k", path, value)
        size_bytes = len(documents.text.encode())
        finish(oversize.checking_size(root_of(text), query, [value], kind, size_bytes))
        if size_bytes > len(text):
            with pytest.raises(CommandError):
                finish(oversize.checking_size(root_of(text), query, [value], kind, size_bytes - 1))


def limited(text: bytes, bytes_max: int, level: int = 6) -> Documents:
    documents, databases = Documents(), Databases()
    documents.keyspace, databases.string_bytes_max, databases.level = (
        databases.first,
        bytes_max,
        level,
    )
    assert documents.run("JSON.SET k $", text) == "+OK"
    return documents


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "SET k $[1:].a", "SET k $..a", "SET k $[?(@.n>=0)]", "MSET k $[*]['a','s']",
        "MERGE k $..a", "ARRAPPEND k $[?(@.s=='')].a", "ARRINSERT k $..a 0", "STRAPPEND k $..s",
    ],
)  # fmt: skip
def test_any_oversized_write_is_refused_early_from_level_6_on(line: str) -> None:
    text, costs = text_of([{"n": at, "a": [], "s": ""} for at in range(1500)]), []
    for level in (5, 6):
        documents = limited(text, 150_000, level)
        command = f"JSON.{line}", b'"%b"' % (b"x" * 100)
        result = documents.begin(*command)
        assert isinstance(result, LongCommand)
        costs.append(sum(result.executed()))
    assert documents.run(*command) == TOO_LARGE
    assert documents.text.encode() == text
    assert costs[1] < costs[0] / 5


def test_a_write_that_frees_as_much_as_it_adds_is_accepted() -> None:
    text = text_of([{}] * 500 + [{"a": "x" * 60_000}])
    assert limited(text, len(text)).run("JSON.SET k $[*]", text_of("x" * 100)) == "+OK"
    patch = text_of({"a": None, "y" * 500: None, "b": "x" * 100})
    assert limited(text, len(text)).run("JSON.MERGE k $[*]", patch) == "+OK"
