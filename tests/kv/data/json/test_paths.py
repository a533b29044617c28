"""What a path selects is part of the log's meaning. Do not change what these samples expect."""

import json
import random
from contextlib import nullcontext

import jsonpath_rfc9535
import pytest

from rafter_core.slices import finish
from rafter_kv.data.json import budget, paths
from rafter_kv.data.json.nodes import root_of
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.json.paths import Evaluation
from rafter_kv.results import CommandError
from tests.kv.data.json.kit import NAMES, random_value, selected, text_of
from tests.support.scale import scaled

DOCUMENT = b'{"a":[1,2.0,"3",{"a":4,"b":null}],"b":{"a":5,"x-y:z":6},"$c":7,"it\'s":8}'
SAMPLES = {
    "b.a": "5", ".b.a": "5", "['b'].a": "5", '.["b"]["a"]': "5", "a[-1].a": "4", "$c": "7",
    "$.b.x-y:z": "6", r"$['it\'s']": "8", r'$["\u0062"].a': "5", "$.a.[0]": "1", "$.a[4]": "",
    "$.a[-5]": "", "$.a.0": "", "$.b[0]": "", "$.b.*": "5 6", "$.a[1,0,1]": "2.0 1 2.0",
    "$.a[:2]": "1 2.0", "$.a[2::-2]": '"3" 1', "$.a[::0]": "", "$.*..a": "4 5", "..b.a": "5",
    "$.a[?(@==2)]": "2.0", "$.a[?@>1]": "2.0", "$.a[?(@>='3')]": '"3"',
    "$.a[?(@.b==null)].a": "4", "$.a[?(@.b)].a": "4", "$.a[?(!@.b && @!=1)]": '2.0 "3"',
    "$.a[?(@==1||@==2&&@==3)]": "1", "$.a[?(@.no==@.no)]": "", "$.a[?(@.*==4)]": "",
    r"$.a[?(@=~'^\d$')]": '"3"', "$.a[?(@=~1)]": "", "$.b[?(@<$.b['x-y:z'])]": "5",
    "$[?@[?@==$.b.a]].a": "5",
}  # fmt: skip
ERRORS = {
    "": "0: expected a name or '*'",
    "$.": "2: expected a name or '*'",
    "$.a b": "4: expected '.' or '['",
    "$[a]": "2: expected a quoted name, an index, a slice, '*' or '?'",
    "$[1": "3: expected ',' or ']'",
    "$[?(@.a]": "7: expected ')'",
    "$[?1]": "4: expected a comparison",
    "$[?@==1e999]": "6: expected '@', '$', a string, a finite number, true, false or null",
    r"$['\ud800']": "2: expected a string without unpaired surrogates",
    "$[?" + "(" * 12: "15: expected at most 12 nested filters and parentheses",
}
STEPS = {"$.b.a": 11, "$..a": 18, "$.a[1:3]": 6, "$.a[?@>1]": 11, "$.a[?@=~'[0-9]+x']": 36}


@pytest.mark.parametrize("path", SAMPLES)
def test_the_meaning_of_paths_is_pinned(path: str) -> None:
    assert selected(path, DOCUMENT) == SAMPLES[path].encode().split()


@pytest.mark.parametrize("path", ERRORS)
def test_an_error_says_where_and_what(path: str) -> None:
    with pytest.raises(CommandError) as caught:
        parse_path(path.encode())
    assert caught.value.line == f"-ERR invalid path '{path}' at byte {ERRORS[path]}"


@pytest.mark.parametrize("path", STEPS)
def test_the_steps_of_paths_and_their_limit_are_pinned(path: str) -> None:
    evaluation = Evaluation(root_of(DOCUMENT))
    finish(evaluation.matches(parse_path(path.encode()).query))
    evaluation.budget.spend(131_072 + 4 * len(DOCUMENT) - STEPS[path])
    with pytest.raises(CommandError, match="more than 131360 steps"):
        evaluation.budget.spend(1)


@pytest.mark.parametrize("path", ["$..*..*..*..*..*", "$..[?@..[?@..[?@..x]]]"])
def test_an_expensive_path_is_refused(path: str) -> None:
    with pytest.raises(CommandError, match="use fewer wildcards"):
        selected(path, b"[" * 100 + b'"%b"' % (b"x" * 2000) + b"]" * 100)


@pytest.mark.slow
@pytest.mark.parametrize("path", ["$..*..*..*..x", "$..[?@..[?@..[?@..x]]]"])
def test_repeated_descents_are_refused_after_the_work_of_a_few(path: str) -> None:
    def cost(path: str) -> int:
        total = 0
        with pytest.raises(CommandError) if path != "$..x" else nullcontext():
            for each in Evaluation(root_of(text)).matches(parse_path(path.encode()).query):
                total += each
        return total

    text = b"1"
    for _ in range(12):
        text = b'{"a":%b,"b":%b}' % (text, text)
    assert cost(path) < 8 * cost("$..x")


def random_condition(draw: random.Random, depth: int) -> str:
    """Return a filter whose comparisons have a literal: RedisJSON finds no two absences equal."""
    kind = draw.randrange(6 if depth else 3)
    if kind == 0:
        # In a nested filter, the library takes `$` for the outer `@`.
        return "@" + random_segments(draw, depth - 1 if depth else 0).replace("$", "@")
    if kind < 3:
        operand = draw.choice(["@", "@", "@.a", "@[0]", "@['b'][-1]", "$[0]"])
        literal = draw.choice(["1", "2.5", "-1", "'a'", '"é"', "null", "''"])
        return f"{operand} {draw.choice(['==', '!=', '<', '<=', '>', '>='])} {literal}"
    one, other = random_condition(draw, depth - 1), random_condition(draw, depth - 1)
    return f"!({one})" if kind == 3 else f"({one}) {'&&' if kind == 4 else '||'} {other}"


def random_selector(draw: random.Random, depth: int) -> str:
    def bound() -> str:
        return draw.choice(["", str(draw.randint(-4, 4))])

    kind = draw.randrange(6 if depth else 4)
    if kind > 3:
        return "?" + random_condition(draw, depth - 1)
    name, index = json.dumps(draw.choice(NAMES)), str(draw.randint(-3, 3))
    return [name, index, "*", f"{bound()}:{bound()}:{bound()}"][kind]


def random_segments(draw: random.Random, depth: int) -> str:
    segments = []
    for _ in range(draw.randint(1, 2)):
        selectors = ", ".join(random_selector(draw, depth) for _ in range(draw.randint(1, 2)))
        forms = [f"[{selectors}]"] * 4 + [f"..[{selectors}]", ".a", ".*", "..b"]
        segments.append(draw.choice(forms))
    return "".join(segments)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(2, 100)))
def test_paths_select_what_a_library_for_rfc_9535_selects(seed: int) -> None:
    draw, matched = random.Random(seed), 0
    for _ in range(25):
        value = [random_value(draw, 3) for _ in range(3)]
        text = text_of(value)
        for _ in range(15):
            path = "$" + random_segments(draw, 3)
            expected = [text_of(each) for each in jsonpath_rfc9535.find(path, value).values()]
            assert selected(path, text) == expected, path
            matched += bool(expected)
    assert matched > 100


@pytest.mark.slow
@pytest.mark.interpreted
@pytest.mark.parametrize("seed", range(scaled(1, 50)))
def test_recalling_values_changes_no_match_step_or_error(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def outcome(kept_max: int) -> object:
        monkeypatch.setattr(paths, "_KEPT_MAX", kept_max)
        evaluation = Evaluation(root_of(text))
        evaluation.budget.spend(131_072 + 4 * len(text) - steps)
        try:
            nodes = finish(evaluation.matches(parse_path(path.encode()).query))
        except CommandError as error:
            return error.line
        return [(node.head, node.end, node.depth) for node in nodes], evaluation.budget.spent

    draw = random.Random(seed)
    forms = ["..*", "..*", "[*,*]", "..[?@..a]", "..[?@=~'a+']", "..[?@==$..b[0]]"]
    for _ in range(100):
        text, steps = text_of([random_value(draw, 4, 4)] * 2), draw.choice([300, 1000, 5000])
        path = "$" + "".join(draw.choices([*forms, random_segments(draw, 2)], k=3))
        monkeypatch.setattr(budget, "MATCHES_MAX", draw.choice([20, 100, 10_000]))
        assert outcome(0) == outcome(30) == outcome(10_000), path


@pytest.mark.slow
def test_members_and_elements_are_found_anywhere_in_a_long_text() -> None:
    draw = random.Random(1)
    elements = [random_value(draw, 3) for _ in range(1500)]
    value = {"first": elements, **{name: [name, {name: 1}] for name in NAMES}, "last": elements}
    text = text_of(value)
    for name in (*NAMES, "first", "last"):
        assert selected(f"$[{json.dumps(name)}]", text) == [text_of(value[name])]
    for index in (0, -1, 1499, *draw.sample(range(-1500, 1500), 20)):
        assert selected(f"$.last[{index}]", text) == [text_of(elements[index])]
    assert selected("$.first[*]", text) == [*map(text_of, elements)]


def test_integers_are_compared_exactly() -> None:
    text = b"[9007199254740992,9007199254740993,9007199254740992.0]"
    assert selected("$[?@>9007199254740992]", text) == [b"9007199254740993"]
    assert selected("$[?@==9007199254740993]", text) == [b"9007199254740993"]


def test_containers_are_equal_whatever_the_order_of_members() -> None:
    text = b'[{"a":1,"b":[2.0]},{"b":[2],"a":1.0},{"a":1,"c":[2]},{"a":1},[1,[2]]]'
    assert selected("$[?@==$[0]]", text) == [b'{"a":1,"b":[2.0]}', b'{"b":[2],"a":1.0}']
