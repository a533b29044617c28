import random

import pytest

from rafter_kv.data.json import oversize
from rafter_kv.data.json.parser import TOO_LARGE
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.results import CommandError, LongCommand, finish
from tests.kv.data.json.kit import Documents, random_value, selected, text_of


@pytest.mark.parametrize("path", ["$[*].x", "$[*].x[0]", "$[*].*[*]"])
def test_an_oversized_set_within_all_elements_visits_none(path: str) -> None:
    count, value = 20_000, b'"%b"' % (b"x" * 30_000)
    documents = Documents(b"[%b0]" % (b'{"x":[0]},' * count))
    result = documents.begin(f"JSON.SET k {path}", value)
    assert isinstance(result, LongCommand)
    assert sum(result.executed()) < 2 * count
    assert documents.run(f"JSON.SET k {path}", value) == TOO_LARGE


@pytest.mark.parametrize("path", ["$.*", "$.*.a", "$.*['é'][-1]", "$.*.*[1]", "$.*['\"a\":'].*"])
@pytest.mark.parametrize("is_object", [False, True])
def test_it_counts_the_matches_exactly(monkeypatch, path: str, is_object: bool) -> None:
    monkeypatch.setattr(oversize, "_WINDOW_BYTES", 101)
    draw = random.Random(1)
    values = [random_value(draw, 3) for _ in range(200)]
    text = text_of(dict(enumerate(values)) if is_object else values)
    query, value = parse_path(path.encode()).query, b'"%b"' % (b"x" * len(text))
    size_bytes = len(selected(path, text)) * (len(value) + 1)
    finish(oversize.checking_size(text, query, value, size_bytes))
    with pytest.raises(CommandError):
        finish(oversize.checking_size(text, query, value, size_bytes - 1))
