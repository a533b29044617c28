import pytest

from rafter_core.slices import finish
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.json.paths import select
from rafter_kv.data.search.json_fields import SPLIT_BYTES_MAX, JsonFields, selecting

PATHS = (
    rb"""$ a .a.b $.a.b.c $.a $.a[*] $.a[-1].b $.a..b $..b $.* $["a","n"] $["q\"\n"] $["\u00e9"] """
    rb"$.a[?(@.b==$.n)] $.n $.n.x $.none.b"
).split()


@pytest.mark.parametrize(
    "text",
    [
        b"1",
        b'[{"a":1}]',
        b"{}",
        b'{"a":[{"b":1},{"b":2}],"n":2}',
        '{"x":{"a":0},"a":{"b":{"c":null}},"q\\"\\n":"","é":1e300}'.encode(),
        pytest.param(b'{"n":"%b","a":{"b":1}}' % (b"x" * SPLIT_BYTES_MAX), id="long"),
    ],
)
def test_one_pass_selects_what_each_path_does(text: bytes) -> None:
    for path, part in zip(PATHS, finish(JsonFields(PATHS).splitting(text)), strict=True):
        expected = [node.text() for node in finish(select(parse_path(path), text))]
        assert [node.text() for node in finish(selecting(*part))] == expected, path
