import json
import random
import re

import pytest

from rafter_core.slices import finish
from rafter_kv.data.json.budget import Budget
from rafter_kv.data.json.nodes import root_of
from rafter_kv.data.json.regex_search import Search
from rafter_kv.data.json.regex_syntax import compile_regex
from rafter_kv.results import CommandError
from tests.kv.data.json.kit import selected, text_of
from tests.support.scale import scaled

ATOMS = [
    "a",
    "b",
    ".",
    "é",
    r"\d",
    r"\W",
    r"\s",
    "[ab]",
    "[^a-c]",
    r"[\D1]",
    r"\.",
    r"\x41",
    "[]a-]",
]
REPEATS = ["", "", "", "*", "+", "?", "{2}", "{0,2}", "{1,}", "+?"]


def matching(pattern: str, strings: list[str]) -> list[str]:
    found = selected(f"$[?(@ =~ {json.dumps(pattern)})]", text_of(strings))
    return [json.loads(each) for each in found]


def random_pattern(draw: random.Random, depth: int) -> str:
    parts = []
    for _ in range(draw.randint(1, 3)):
        if draw.random() < 0.15:
            parts.append(draw.choice(["^", r"\b", r"\z"]))
        elif depth and draw.random() < 0.3:
            branches = [random_pattern(draw, depth - 1) for _ in range(draw.randint(1, 3))]
            parts.append(f"({'|'.join(branches)}){draw.choice(REPEATS)}")
        else:
            parts.append(draw.choice(ATOMS) + draw.choice(REPEATS))
    return "".join(parts)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(1, 50)))
def test_patterns_match_what_they_match_in_python(seed: int) -> None:
    draw = random.Random(seed)
    for _ in range(200):
        pattern = draw.choice(["", "(?i)", "(?s)"]) + random_pattern(draw, 2)
        strings = ["".join(draw.choices("aabA1 .é\n", k=draw.randint(0, 5))) for _ in range(12)]
        theirs = re.compile(pattern.replace(r"\z", r"\Z"), re.ASCII)
        assert matching(pattern, strings) == [*filter(theirs.search, strings)], pattern


def test_cases_are_those_of_latin_greek_and_cyrillic() -> None:
    assert matching("(?i)^éλя$", ["ÉΛЯ", "eλя"]) == ["ÉΛЯ"]
    assert matching("(?i)\u0561", ["\u0531"]) == []
    assert matching(r"^\w$", ["é", "_"]) == ["_"]


def test_a_pattern_that_would_backtrack_forever_takes_linear_time() -> None:
    assert matching("^(a+)+$", ["a" * 20_000 + "b", "aa"]) == ["aa"]


def test_a_known_transition_compares_no_sets_of_instructions() -> None:
    search = Search(compile_regex(b"a{20}b"), Budget(0))
    assert not finish(search.is_in(root_of(text_of("a" * 100))))
    states = [*search._transitions.values()]
    # Compiled code copies the tuples, but not the sets in them.
    assert len({(id(found), edge) for found, edge in states}) == len(set(states)) < len(states)


@pytest.mark.slow
def test_a_pattern_with_too_many_states_is_refused() -> None:
    text = "".join(random.Random(1).choices("ab", k=3000))
    with pytest.raises(CommandError, match="simpler filter or regular expression"):
        matching("a[ab]{900}c", [text])


@pytest.mark.parametrize(
    ("pattern", "error"),
    [
        ("(a", "character 2: expected '\\)'"),
        ("a**", "'\\*' is misplaced"),
        ("(?=a)", "not supported"),
        (r"(a)\1", "escape is not supported"),
        (r"\p{L}", "escape is not supported"),
        ("[[:alpha:]]", "nested classes"),
        ("[b-a]", "ends of a range"),
        ("[a", "ends too early"),
        ("a{2,1}", "bounds of a repetition"),
        ("(a{99}){99}", "larger than 4096 parts"),
        pytest.param("a" * 1025, "longer than 1024 bytes", id="long"),
    ],
)
def test_an_unsupported_pattern_is_an_error(pattern: str, error: str) -> None:
    with pytest.raises(CommandError, match=error):
        matching(pattern, ["a"])
