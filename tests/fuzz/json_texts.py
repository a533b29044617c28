"""What clients send to the JSON commands: documents, paths and regular expressions."""

import json
import random

from rafter_core.slices import finish
from rafter_kv.data.json.path_syntax import may_match_several, parse_path
from rafter_kv.data.json.paths import select
from rafter_kv.results import CommandError
from tests.fuzz.engine import Target
from tests.kv.data.json.kit import parsed, parsed_by_tokens, random_value

_DOCUMENT = b'{"a":[1,2.5,{"b":"x1 y","a":null},[true]],"b":{"c":"\\n"},"\xc3\xa9":-1}'
_PATHS = r"""$ . a.b .a[0] $..a $.* $..* $['a',"é"] $.a[-1] $.a[0,1] $.a[1:3] $.a[::-1] $["\u00e9"]
    $.a[?(@>1&&@<=2.5e0)] $..[?(@.b=="x"||!@.a)] $[?@[?@.b!=$.b.c]] $..[?(@==null||@==true)]
    $..[?@=~"(?i)^[a-z]\\d{1,2}\\b"] $..[?@=~'(x|y+?)*[^\s-]$'] $..[?@=~$.b.c]"""
_SPELLINGS = (
    b" [1.0 , -0, 1E+2, 0.00001, 1e-400, 18446744073709551615, -9223372036854775809]\n",
    rb'{"a":1, "\u0061" : "\ud83d\ude00\/\u001F", "b":{"b":0.1234567890123456789012}}',
    b"[" * 128 + b"]" * 128,
)


def document_seeds(generator: random.Random) -> list[bytes]:
    values = [random_value(generator, 3) for _ in range(40)]
    texts = [json.dumps(value, ensure_ascii=at % 2 == 0) for at, value in enumerate(values)]
    return [*map(str.encode, texts), *_SPELLINGS * 5]


def check_document(data: bytes) -> bool:
    """Parse a text. Shortcuts change nothing, and Python reads the same value from the result."""
    text = parsed(data)
    assert text == parsed_by_tokens(data)
    if isinstance(text, str):
        return False
    assert parsed(text) == text
    assert json.loads(text, parse_int=float) == json.loads(data, parse_int=float)
    return True


def check_path(data: bytes) -> bool:
    """Evaluate a path. Its matches are whole values, and no more than the leader expects."""
    try:
        nodes = finish(select(parse_path(data), _DOCUMENT))
    except CommandError:
        return False
    assert all(parsed(node.text()) == node.text() for node in nodes[:20])
    assert len(nodes) <= 1 or may_match_several(data)
    return True


TARGETS = [
    Target(
        "JSON documents", document_seeds, check_document, is_msgpack=False,
        hostile=(b"[" * 100_000, b'{"a":' * 100_000, b"9" * 100_000, b'"' + b"\\" * 100_001),
    ),
    Target(
        "JSON paths", lambda _: _PATHS.encode().split(), check_path, is_msgpack=False,
        hostile=(
            b"$[?" + b"(" * 8000, b"$" + b"[?@" * 2000, b"$" + b"..*" * 2000,
            b'$..[?@=~"((a{99}){99}){99}"]', b'$..[?@=~"' + b"(" * 1000 + b'"]',
        ),
    ),
]  # fmt: skip
