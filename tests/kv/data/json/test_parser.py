"""The canonical text is part of the log's meaning. Do not change what these samples expect."""

import json
import random
import struct

import pytest

from rafter_core.slices import finish
from rafter_kv.data.json import shortcut
from rafter_kv.data.json.parser import TOO_DEEP, TOO_LARGE, canonical
from rafter_kv.results import CommandError
from tests.kv.data.json.kit import parsed, parsed_by_tokens, random_value
from tests.support.scale import scaled

SAMPLES = {
    ' { "b" : [ ] ,\t"a" : { }\r\n} ': '{"b":[],"a":{}}',
    '{"b":1,"a":2,"\\u0062":3}': '{"b":3,"a":2}',
    "[9223372036854775807,-9223372036854775808,18446744073709551615,9007199254740993]":
        "[9223372036854775807,-9223372036854775808,18446744073709551615,9007199254740993]",
    "[18446744073709551616,-9223372036854775809]": "[1.8446744073709552e19,-9.223372036854776e18]",
    "[-0,-0.0,1.0,1.50,1E2,1e+2,12e-1,0e99999999999]": "[0,-0.0,1.0,1.5,100.0,100.0,1.2,0.0]",
    "[1e15,1e16,1.5e300,1e-4,1e-5,-1.25e-5,1e-6]":
        "[1000000000000000.0,1e16,1.5e300,0.0001,0.00001,-0.0000125,1e-6]",
    "[1e-999,4.9e-324,1.7976931348623157e308,0.1000000000000000055511151231257827,1e23]":
        "[0.0,5e-324,1.7976931348623157e308,0.1,1e23]",
    r'"\u00E9\ud83d\ude00\/\u0022\u005c\u000a\u001F\u007f\b"': '"é😀/\\"\\\\\\n\\u001f\x7f\\b"',
    "true": "true",
}  # fmt: skip
ERRORS = {
    b"": "0: expected a value",
    b"[1,]": "3: expected a value",
    b"[1 2]": "3: expected ',' or ']'",
    b'{"a":1]': "6: expected ',' or '}'",
    b"{a:1}": "1: expected a name in double quotes",
    b'{"a" 1}': "5: expected ':'",
    b"01": "1: expected the end",
    b"NaN": "0: expected a value",
    b"[1e309]": "1: the number is out of range",
    b'{"a":%b,"a":1}' % (b"9" * 400): "5: the number is out of range",
    b"0." + b"1" * 1023: "0: a number has more than 1024 characters",
    b'"a\xff"': "2: expected UTF-8",
    b'"\xed\xa0\x80"': "1: expected UTF-8",
    b'"a\\ud800"': "2: expected a character, a valid escape or a closing quote",
    b'"a\n"': "2: expected a character, a valid escape or a closing quote",
    b'"a': "2: expected a character, a valid escape or a closing quote",
}


@pytest.mark.parametrize("text", SAMPLES)
def test_the_canonical_text_is_pinned(text: str) -> None:
    assert parsed(text.encode()) == parsed_by_tokens(text.encode()) == SAMPLES[text].encode()


@pytest.mark.parametrize("text", ERRORS, ids=lambda text: repr(text[:12]))
def test_an_error_says_where_and_what(text: bytes) -> None:
    assert parsed(text) == f"-ERR invalid JSON at byte {ERRORS[text]}"


def test_the_installed_library_passes_the_probes() -> None:
    assert shortcut.IS_USABLE, "documents are correct, but parsed slowly: adapt `shortcut`"


def test_doubles_are_printed_alike_with_and_without_the_library() -> None:
    draw = random.Random(1)
    for _ in range(scaled(4, 400)):
        numbers = [struct.unpack("d", draw.randbytes(8))[0] for _ in range(500)]
        numbers += [draw.random() * 10 ** draw.randint(-9, 22) for _ in range(500)]
        numbers = [each for each in numbers if abs(each) < 1e308]
        text = json.dumps(numbers).encode()
        assert shortcut.short_canonical(text) == parsed_by_tokens(text)
        assert json.loads(parsed(text)) == numbers


@pytest.mark.parametrize("padding", [0, 100_000])
def test_128_levels_are_the_limit(padding: int) -> None:
    deepest = b'[{"[":' * 64 + b"1" + b"}]" * 64
    assert parsed(deepest + b" " * padding) == deepest
    assert parsed(b"[%b]" % deepest + b" " * padding) == TOO_DEEP
    assert parsed(b'{"a":%b,"a":1}' % deepest + b" " * padding) == TOO_DEEP


def test_the_limit_of_size_applies_to_the_canonical_text() -> None:
    assert finish(canonical(b"[ 1 , 2 ]", 5)) == b"[1,2]"
    with pytest.raises(CommandError) as caught:
        finish(canonical(b"1e15", 5))
    assert caught.value.line == TOO_LARGE


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(2, 60)))
def test_long_texts_are_parsed_in_runs_with_the_same_results_and_errors(seed: int) -> None:
    draw = random.Random(seed)
    value = {
        "list": [random_value(draw, 3) for _ in range(300)],
        "string": "é\\😀\n" * draw.randint(4000, 8000),
        **{str(number): random_value(draw, 2) for number in range(400)},
    }
    text = json.dumps(value, ensure_ascii=seed % 2 == 0, indent=seed % 3 or None).encode()
    text = text[:-1] + b',"7":[10000000000000000000000],"list":0}'
    assert parsed(text) == parsed_by_tokens(text)
    assert [*json.loads(parsed(text)).items()] == [*json.loads(text).items()]
    at = draw.randrange(len(text))
    damaged = text[:at] + draw.choice([b'"', b",", b"]", b"\\", b"{"]) + text[at + 1 :]
    assert parsed(damaged) == parsed_by_tokens(damaged)
