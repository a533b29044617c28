"""The JSON commands. What writes do is part of the log's meaning, so these samples must stay."""

import inspect
import json
import random
import sys
from typing import Any

import pytest

from rafter_core.sessions.session import kept_bytes
from rafter_core.slices import finish
from rafter_kv.data.json.parser import TOO_DEEP, TOO_LARGE
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import EITHER, OK, WRONG_TYPE, LongCommand, PagedArray
from tests.kv.data.json.kit import Documents, random_value, text_of
from tests.kv.data.slot_transfer.kit import Group
from tests.kv.server.transactions.kit import connected, script
from tests.support.scale import scaled

START = '{"a":[1,2,3],"n":1,"s":"é","o":{"a":[],"n":2.5,"b":true}}'
NO_KEY = "-ERR could not perform this operation on a key that doesn't exist"
NOT_AN_ARRAY = "-WRONGTYPE wrong type of path value - expected array but found integer"
NO_PATH = "-ERR Path '.x' does not exist"
OVERFLOW = "-ERR result is not a number: it overflows a 64-bit integer or a double"

READS: dict[str, Any] = {
    "GET k $..n": b"[1,2.5]", "GET k ..n": b"1", "GET k $.x": b"[]", "GET k .x": NO_PATH,
    "GET k n .a[0]": b'{"n":1,".a[0]":1}', 'GET k n $["x"]': b'{"n":[1],"$[\\"x\\"]":[]}',
    "GET k INDENT > NEWLINE / NOESCAPE SPACE _ $.o":
        b'[/>{/>>"a":_[],/>>"n":_2.5,/>>"b":_true/>}/]',
    "GET k n n": b'{"n":1}', "GET k $.n $.n": b'{"$.n":[1]}',
    "GET k INDENT": "-ERR syntax error", "GET no $": None,
    "MGET k no string k $.n": [b"[1]", None, None, b"[1]"], "MGET k .x": [None],
    "TYPE k": [EITHER, b"object", [b"object"]], "TYPE no": [EITHER, None, [None]],
    "TYPE k $..n": [EITHER, [b"integer", b"number"], [[b"integer", b"number"]]],
    "STRLEN k $['s','n']": [2, None], "STRLEN no": None, "STRLEN no $": NO_KEY,
    "ARRLEN k $..a": [3, 0], "ARRLEN k n": NOT_AN_ARRAY, "ARRLEN k .x": NO_PATH,
    "ARRINDEX k $..a 3": [2, -1], "ARRINDEX k a 3.0": -1, "ARRINDEX k a 3 0 -1": -1,
    "ARRINDEX k a 1 1": -1, "ARRINDEX k a 2 -2 99": 1,
    "OBJLEN k $.*": [None, None, None, 3], "OBJLEN k .x": None, "OBJKEYS k o": [b"a", b"n", b"b"],
    "RESP k o": ["+{", b"a", ["+["], b"n", 2.5, b"b", "+true"], "RESP k $.s": ["é".encode()],
    "DEBUG MEMORY k $..a": [7, 2], "DEBUG MEMORY k": len(START.encode()), "DEBUG MEMORY no": 0,
}  # fmt: skip
WRITES: dict[str, tuple[Any, str, str]] = {
    "SET k $..n [0.10]":
        (OK, '"n":1,"s":"é","o":{"a":[],"n":2.5', '"n":[0.1],"s":"é","o":{"a":[],"n":[0.1]'),
    "SET k o.c null NX": (OK, "true", 'true,"c":null'),
    "SET k $..* 0": (OK, START, '{"a":0,"n":0,"s":0,"o":0}'),
    "MSET k $.x {} k $.x.y 1": (OK, "true}", 'true},"x":{"y":1}'),
    'MERGE k o {"a":{"x":null,"y":1},"n":null,"z":[null]}':
        (OK, '[],"n":2.5,"b":true', '{"y":1},"b":true,"z":[null]'),
    "MERGE k $.x 1": (OK, "true}", 'true},"x":1'),
    "DEL k $.a[2,1,2]": (2, "[1,2,3]", "[1]"),
    "FORGET k $..*": (4, START, "{}"),
    "CLEAR k $.o.*": (1, "2.5", "0"),
    "CLEAR k": (1, START, "{}"),
    "TOGGLE k $.o.*": ([None, None, 0], "true", "false"),
    "TOGGLE k o.b": (b"false", "true", "false"),
    "NUMINCRBY k $['n','s'] 9007199254740992": (
        [EITHER, b"[9007199254740993,null]", [2**53 + 1, None]], '"n":1', '"n":9007199254740993'),
    "NUMMULTBY k o.n 2": ([EITHER, b"5.0", [5.0]], "2.5", "5.0"),
    r'STRAPPEND k s "\u000a"': (3, "é", "é\\n"),
    "ARRAPPEND k $.o.* 1 {}": ([2, None, None], "[]", "[1,{}]"),
    "ARRAPPEND k a 4": (4, "3]", "3,4]"),
    "ARRINSERT k $.a -1 7 8": ([5], "2,3", "2,7,8,3"),
    "ARRPOP k $..a": ([b"3", None], "2,3", "2"),
    "ARRPOP k a -9": (b"1", "1,2", "2"),
    "ARRTRIM k $..a 1 -2": ([1, 0], "[1,2,3]", "[2]"),
    "ARRTRIM k a 3 9": (0, "[1,2,3]", "[]"),
}  # fmt: skip
"""The reply, a part of the document, and what that becomes."""
REFUSALS: dict[str, Any] = {
    "SET k $.n 5 NX": None, "SET k $.x 5 XX": None, "SET k $.x.y 5": None, "SET no $ 1 XX": None,
    "SET k $ 1 NX XX": "-ERR syntax error", "SET k $.a[3] 1": "-ERR array index out of range",
    "SET no $.a 1": "-ERR new objects must be created at the root",
    "SET k $.*.x 1": "-ERR wrong static path: only a path of names and indexes can add a member",
    "SET k $.n [": "-ERR invalid JSON at byte 1: expected a value",
    "SET string $ 1": WRONG_TYPE, "DEL string": WRONG_TYPE, "DEL k $.x": 0, "DEL no": 0,
    "MSET k $.n 5 no $ 1 string $ 1": WRONG_TYPE,
    "MSET k $.n 5 k $.x.y 1": "-ERR Path '$.x.y' does not exist",
    "NUMINCRBY k n 18446744073709551615": OVERFLOW, "NUMMULTBY k $..n 1e308": OVERFLOW,
    "NUMINCRBY k n true": "-ERR expected a number but found boolean", "NUMINCRBY no n 1": NO_KEY,
    "STRAPPEND k s 1": "-WRONGTYPE wrong type of value - expected string but found integer",
    "ARRINSERT k $..a 1 0": "-ERR index out of bounds", "ARRAPPEND k n 1": NOT_AN_ARRAY,
    "ARRPOP k .x": NO_PATH, "ARRTRIM k a x 1": "-ERR value is not an integer or out of range",
}  # fmt: skip


@pytest.fixture
def documents() -> Documents:
    documents = Documents(START)
    documents.run("SET string 1")
    return documents


@pytest.mark.slow
@pytest.mark.parametrize("line", READS)
def test_a_read_has_the_reply_of_redis(documents: Documents, line: str) -> None:
    assert documents.run(f"JSON.{line}") == READS[line]


@pytest.mark.slow
@pytest.mark.parametrize("line", WRITES)
def test_a_write_changes_its_matches_and_keeps_the_deadline(documents, line: str) -> None:
    reply, old, new = WRITES[line]
    documents.run("PEXPIRE k 50")
    assert documents.run(f"JSON.{line}") == reply
    assert documents.text == START.replace(old, new)
    assert documents.run("PTTL k") == 50


@pytest.mark.parametrize("line", REFUSALS)
def test_a_refused_write_changes_nothing(documents: Documents, line: str) -> None:
    assert documents.run(f"JSON.{line}") == REFUSALS[line]
    assert (documents.text, documents.run("EXISTS no")) == (START, 0)


def test_integers_stay_integers_in_replies_if_they_fit() -> None:
    reply = Documents("[9223372036854775807,9223372036854775808,1.0]").run("JSON.RESP k")
    assert repr(reply) == "['+[', 9223372036854775807, 9.223372036854776e+18, 1.0]"


def test_deleting_the_root_deletes_the_key(documents: Documents) -> None:
    assert (documents.run("JSON.DEL k $"), documents.run("EXISTS k")) == (1, 0)


def test_replies_follow_the_protocol_also_in_scripts() -> None:
    reply = Documents("[1,0.5]").run("JSON.NUMINCRBY k $.* 1")
    assert encode(reply, 2) == b"$7\r\n[2,1.5]\r\n"
    assert encode(reply, 3) == b"*2\r\n:2\r\n,1.5\r\n"
    with connected() as client:
        client.run("JSON.SET k $ 1")
        call = "return redis.call('JSON.TYPE', KEYS[1])"
        assert client.run(script(call, "k")) == b"integer"
        assert client.run(script(f"redis.setresp(3) {call}", "k")) == [b"integer"]


def test_the_commands_are_in_the_category_json() -> None:
    with connected() as client:
        client.pipeline("ACL SETUSER u on nopass ~* +@json -@write", "AUTH u x")
        assert client.run("JSON.GET k") is None
        assert client.run("JSON.DEBUG MEMORY k") == 0
        assert client.run("JSON.SET k $ 1").startswith("-NOPERM")
        assert client.run("GET k").startswith("-NOPERM")


@pytest.mark.parametrize(
    "line", ["SET k $..x []", "SET k $..y.z[0] []", "MERGE k $..x {}", "ARRAPPEND k $..z []"]
)
def test_no_write_nests_a_document_beyond_128_levels(line: str) -> None:
    text = "[" * 125 + '{"y":{"z":[1],"w":{"x":1}}}' + "]" * 125
    documents = Documents(text)
    assert documents.run(f"JSON.{line}") == TOO_DEEP
    assert documents.text == text


@pytest.mark.slow
def test_no_result_depends_on_how_much_stack_is_left() -> None:
    deep = '{"a":' * 127 + "[1]" + "}" * 127
    lines = [
        f"SET k $ {deep}", f"MERGE k $ {deep.replace('1', '2')}", "NUMINCRBY k $..[0] 1", "RESP k",
        "GET k NEWLINE / $..[?@==$.a]", "GET k $" + "[?@" * 12 + "]" * 12, "DEL k $..[0]", "GET k",
    ]  # fmt: skip
    documents, limit = Documents(), sys.getrecursionlimit()
    expected = [documents.run(f"JSON.{line}") for line in lines]
    sys.setrecursionlimit(len(inspect.stack(0)) + 80)
    try:
        results = [documents.run(f"JSON.{line}") for line in lines]
    finally:
        sys.setrecursionlimit(limit)
    assert results == expected
    assert expected[-1] == deep.replace("1", "").encode()


def test_wildcards_and_indentation_cannot_multiply_without_limit() -> None:
    documents = Documents(json.dumps([[0]] * 600))
    value = b'"%b"' % (b"x" * (1 << 20))
    for line in ("JSON.SET k $.*", "JSON.MERGE k $.*", "JSON.ARRAPPEND k $.*"):
        refusal = documents.run(line, value)
        assert refusal == TOO_LARGE or "steps" in refusal
    assert documents.run("JSON.GET k INDENT", value).startswith("-ERR the reply would exceed")
    assert documents.run("JSON.ARRLEN k $[-1]") == [1]


@pytest.mark.parametrize(
    "line", ["GET k $.last", "SET k $.last 2", "ARRLEN k $.list", "ARRPOP k list", "MERGE k $ {}"]
)
def test_work_on_a_long_document_yields(line: str) -> None:
    documents = Documents(b'{"list":[%b0],"last":1}' % (b'"abcdefgh",' * 30_000))
    result = documents.begin(f"JSON.{line}")
    assert isinstance(result, LongCommand)
    assert max(result.executed()) < 2048


def test_the_paths_of_one_read_are_limited_together() -> None:
    documents, paths = Documents("1"), [f"$.{number:08000}" for number in range(17)]
    assert len(json.loads(documents.run("JSON.GET k", *paths[:16]))) == 16
    assert documents.run("JSON.GET k", *paths).endswith("ask for fewer at a time")


def test_a_filter_compares_many_elements_with_a_value_elsewhere() -> None:
    items = [{"price": price, "note": "x" * 180} for price in range(1000)]
    documents = Documents(json.dumps({"items": items, "limit": 2, "two": [0, 1]}))
    assert documents.run("JSON.GET k $.items[?(@.price<$.limit&&$.two[*])].price") == b"[0,1]"
    assert documents.run("JSON.GET k $.items[?(@.price==$.two[*]||$.none)].price") == b"[]"


@pytest.mark.slow
def test_passing_members_that_contain_the_wanted_name_counts_as_work() -> None:
    documents = Documents(json.dumps({number: {"x": 1} for number in range(1000)}))
    assert documents.run("JSON.GET k $.x") == b"[]"
    assert "steps" in documents.run("JSON.GET k", "$[{}]".format(",".join(["'x'"] * 100)))


@pytest.mark.slow
def test_the_names_of_a_refused_object_are_freed_in_slices() -> None:
    text = b"{%b," % b",".join([b'"%d":1' % number for number in range(40_000)])
    result = Documents().begin("JSON.SET k $", text)
    assert isinstance(result, LongCommand)
    blocks = [sys.getallocatedblocks() for _ in result.executed()]
    assert max(blocks) - blocks[-1] > 30_000


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "RESP k", "RESP k $", "RESP k $.long.*", "OBJKEYS k $.wide", "TYPE k $.wide.*",
        "NUMINCRBY k $.wide.* 1", "ARRPOP k $.long.*",
        "MGET k" + " k" * 30 + " $.long[0]",
    ],
)  # fmt: skip
def test_a_large_reply_travels_in_small_pages(line: str) -> None:
    text = json.dumps({"long": [["x" * 50_000]] * 30, "wide": dict.fromkeys(range(3000), 1)})
    result = Documents(text).begin(f"JSON.{line}")
    result = finish(result.executed()) if isinstance(result, LongCommand) else result
    assert isinstance(result, PagedArray)
    received = PagedArray(result.mark)
    for position, values in result.wire_pages():
        assert kept_bytes(values) < 400_000
        received.receive(position, values)
    assert encode(received, 3) == encode(result.whole(), 3)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "error"), [(600_000, TOO_LARGE), (1_100_000, "selects more")])
def test_an_oversized_set_of_all_elements_visits_none(count: int, error: str) -> None:
    documents = Documents(b'{"a":[%b0]}' % (b"0," * count))
    command = "JSON.SET k $.a[*]", b'"%b"' % (b"x" * 1000)
    result = documents.begin(*command)
    assert isinstance(result, LongCommand)
    assert sum(result.executed()) < count // 8
    assert error in documents.run(*command)


@pytest.mark.parametrize(
    ("level", "reply"), [(5, b'{"FORMAT":[],"STRING":[],"$.format":[1]}'), (6, b"[1]")]
)
def test_format_is_an_option_from_level_6_on(level: int, reply: bytes) -> None:
    group = Group()
    group.trailer = [0, [], level]
    assert group.run('JSON.SET k $ {"format":1}', "JSON.GET k FORMAT STRING $.format") == reply
    assert group.run("JSON.GET k format") == b"1"
    assert ("only FORMAT STRING" in str(group.run("JSON.GET k $ FORMAT EXPAND"))) == (level == 6)


def patched(target: Any, patch: Any) -> Any:
    if not isinstance(patch, dict):
        return patch
    result = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = patched(result.get(name), value)
    return result


def everywhere(value: Any, change: Any) -> Any:
    """Return a value with all its containers changed, the innermost first."""
    if isinstance(value, dict):
        return change({name: everywhere(each, change) for name, each in value.items()})
    return (
        change([everywhere(each, change) for each in value]) if isinstance(value, list) else value
    )


def without(value: Any, is_dropped: Any) -> Any:
    if isinstance(value, dict):
        return {name: each for name, each in value.items() if not is_dropped(each)}
    return [each for each in value if not is_dropped(each)]


def on_arrays(change: Any) -> Any:
    return lambda value: change(value) if isinstance(value, list) else value


MODELS = {
    "DEL k $..[?@>=''||@==null]": lambda value: without(
        value, lambda each: each is None or isinstance(each, str)
    ),
    "DEL k $.root..[::2]": on_arrays(lambda value: value[1::2]),
    "ARRAPPEND k $..* 7 []": on_arrays(lambda value: [*value, 7, []]),
    "ARRINSERT k $..* 0 7": on_arrays(lambda value: [7, *value]),
    "ARRPOP k $..*": on_arrays(lambda value: value[:-1]),
    "ARRPOP k $..* 0": on_arrays(lambda value: value[1:]),
    "ARRTRIM k $..* 1 2": on_arrays(lambda value: value[1:3]),
    "ARRTRIM k $..* 0 -1": on_arrays(lambda value: value),
}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(1, 50)))
def test_nested_matches_change_as_python_objects_would(seed: int) -> None:
    draw = random.Random(seed)
    for _ in range(25):
        value, patch = [random_value(draw, 3)], random_value(draw, 3)
        for line, change in MODELS.items():
            documents = Documents(text_of({"root": value}))
            documents.run(f"JSON.{line}")
            assert documents.text.encode() == text_of({"root": everywhere(value, change)}), line
        documents = Documents(text_of(value))
        printed = documents.run("JSON.GET k INDENT", "  ", "NEWLINE", "\n", "SPACE", " ")
        expected = json.dumps(value, indent=2, ensure_ascii=False).replace("1e-07", "1e-7")
        assert printed.decode() == expected
        documents.run("JSON.MERGE k $[0]", text_of(patch))
        assert documents.text.encode() == text_of([patched(value[0], patch)])


def with_a_large_document(level: int) -> Group:
    """Return a group with a document in which a pass over `large` takes some 100,000 steps."""
    group = Group()
    group.trailer = [0, [], level]
    nested = b'{"a":{"b":1}}'
    text = b'{"small":%b,"large":[%b,"%b"]}' % (nested, nested, b"x" * (3 << 20))
    assert group.run([b"JSON.SET", b"k", b"$", text]) == OK
    return group


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    ["DEL k $..*..*..*..x", "SET k $..a..b 2", "MERGE k $..a..b 2", "MSET k $..a..b 2",
     "NUMINCRBY k $..[?(@..b)] 1", "CLEAR k $[*,*][*,*]"],
)  # fmt: skip
def test_from_level_8_on_a_write_has_few_steps_to_visit_values_again(line: str) -> None:
    assert "steps" not in str(with_a_large_document(7).run(f"JSON.{line}"))
    assert "needs more than 131072 steps" in str(with_a_large_document(8).run(f"JSON.{line}"))


@pytest.mark.slow
def test_reads_single_passes_and_small_parts_keep_the_steps_of_a_large_document() -> None:
    group = with_a_large_document(8)
    assert group.run("JSON.GET k $..a..b") == b"[1,1]"
    assert group.run("JSON.DEL k $.small..a..b") == 1
    assert group.run("JSON.DEL k $..b") == 1
