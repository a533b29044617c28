from random import Random

import pytest

from rafter_kv.data.search.language.query_parser import DEPTH_MAX, PATTERNS_MAX, TERMS_MAX
from tests.kv.data.search.kit import Store, blob, indexed
from tests.support.scale import scaled
from tests.support.search_model import RandomSearch, definition, random_document, writes


@pytest.fixture(scope="module")
def store() -> Store:
    return indexed(
        "x TEXT y TEXT INDEXEMPTY t TAG INDEXEMPTY n NUMERIC g GEO "
        "v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
        "HSET 1 x 'red fox' y dog t 'New York, a|b' n 1",
        "HSET 2 x red y fox t '$x,*' n 2.5",
        "HSET 3 x 'dog' y '' t '' n -inf",
    )


@pytest.mark.parametrize(
    ("query", "first", "second"),
    [
        ("@x:red fox", "1", "12"),
        ("-red fox", "3", ""),
        ("@y:fox | @y:dog @n:[1 1]", "1", "12"),
        ("@x:'fox red'", "1", ""),
        ("(@x:'dogs')", "3", ""),
        ("(@x:'do*')", "3", ""),
        ("dogs' red", "1", "1"),
        ("'red dog", "1", "1"),
        ("@y:''", "3", "3"),
        ("red fox | dog", "123", "123"),
    ],
)
def test_dialects_differ_in_precedence(store: Store, query: str, first: str, second: str) -> None:
    found = ["".join(sorted(store.keys(query, f"DIALECT {dialect}"))) for dialect in (1, 2)]
    assert found == [first, second]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "found"),
    [
        ("", ""),
        ("the", ""),
        ("the red AND dog", "1"),
        ("red, fox!", "12"),
        ('"red the fox"', "1"),
        ('"fox red"', ""),
        ('@y:("IT") red', ""),
        ('"IT dog" red', ""),
        ('"?" red', ""),
        ('-"IT" red', "12"),
        ('"IT" | dog', "13"),
        ('"do"*', "13"),
        ('@t:{"new y"*}', "1"),
        ('@t:{*"|b" | *"$"*}', "12"),
        ('"fox dog"', ""),
        ("%%dgo%%", "13"),
        ("@y:''", "3"),
        ('@t:{""}', "3"),
        ("@t:{ new york }", "1"),
        (r"@t:{New\ York}", "1"),
        (r"@t:{a\|b}", "1"),
        ('@t:{"a|b" | "$x"}', "12"),
        (r"@t:{\*}", "2"),
        ("@t:{w'n?w*k'}", "1"),
        ("@t:{*york}", "1"),
        ("@n:[-inf (1]", "3"),
        ("@n:[(-inf, 1e1]", "12"),
        ("@n:[(inf inf]", ""),
        ("@n>=2.5 | @n<-5", "23"),
        ("@n==1", "1"),
    ],
)
def test_queries_mean_what_they_do_in_redis(store: Store, query: str, found: str) -> None:
    assert "".join(sorted(store.keys(query))) == found


@pytest.mark.slow
@pytest.mark.parametrize("value", [b"*", b"red|dog", b"re*", b"x} | @n:[0 9", b"-dog", b"$q"])
@pytest.mark.parametrize("query", ["$p", "@x:($p)", '"$p"', "@t:{$p} -@n:[2.5]"])
def test_a_parameter_is_never_syntax(store: Store, query: str, value: bytes) -> None:
    assert store.keys(query, "PARAMS 4 q red p", value) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "error"),
    [
        ("@nothing:a", "Unknown field at offset 9 near nothing"),
        ("@n:{a}", "`n` is a NUMERIC field, not TAG"),
        ("(red", "Syntax error at offset 4 at the end: expected `)`"),
        ("red)", "near `)`"),
        ("@t:{a", "expected `|` or `}`"),
        ("@n:[a 1]", "`a` is not a number"),
        ("@g:[1 2 3 yards]", "unit"),
        ("$absent", "No such parameter `absent`"),
        ("@x:''", "Use `INDEXEMPTY` in field creation"),
        ("ismissing(@x)", "INDEXMISSING"),
        ("(red fox)=>{$slop: 1}", "$slop here is not supported"),
        ("*=>[KNN 1 @v $long]", "blob size (8)"),
        ("*=>[KNN 1 @v $nan]", "not a number"),
        ("*=>[KNN 1 @v $nan AS n]", "already exists"),
        ("*=>[KNN -1 @v $nan]", "KNN"),
        ("(" * 100_000, f"more than {DEPTH_MAX} levels"),
        ("-" * 100_000, f"more than {DEPTH_MAX} levels"),
        ("@t:{" + "a|" * TERMS_MAX + "a}", f"more than {TERMS_MAX} terms"),
        ("ab* " * (PATTERNS_MAX + 1), f"more than {PATTERNS_MAX} patterns"),
        ("a" * (2 << 20), "longer than"),
    ],
    ids=lambda text: text[:20],
)
def test_a_bad_query_gets_a_clear_error(store: Store, query: str, error: str) -> None:
    assert error in store.keys(query, "PARAMS 4 long 12345678 nan", blob(float("nan")))


@pytest.mark.parametrize("opening", ["(dog ", "(dog | ", "@x:(", "-(dog "])
def test_the_deepest_query_is_evaluated(store: Store, opening: str) -> None:
    depth = DEPTH_MAX // (1 if opening.startswith("(") else 2)
    assert isinstance(store.keys(opening * depth + "red" + ")" * depth), list)


@pytest.mark.parametrize("option", ["INORDER", "SLOP 1", "INKEYS 1 a", "DIALECT 3", "SCORER X"])
def test_an_option_that_is_left_out_is_refused_by_name(store: Store, option: str) -> None:
    error = store.keys("red", option)
    assert option.split(maxsplit=1)[0] in error
    assert "is not supported" in error


def test_a_stop_word_in_a_parameter_matches_nothing(store: Store) -> None:
    assert store.keys("@y:$p red", "PARAMS 2 p IT") == []


@pytest.mark.parametrize(
    ("clause", "found"), [("~@x:(this | it)", ["a"]), ('~"it"', ["a"]), ('"it"', []), ("@x:it", [])]
)
def test_only_optional_stop_words_leave_neighbors_unfiltered(clause: str, found: list[str]) -> None:
    schema = "x TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    store = indexed(schema, "HSET a x red v AAAA")
    assert store.keys(f"({clause})=>[KNN 1 @v $q]", "PARAMS 2 q AAAA") == found


@pytest.mark.parametrize("dialect", ["DIALECT 1", "DIALECT 2"])
def test_a_hyphen_between_a_word_and_a_number_is_no_negation(dialect: str) -> None:
    store = indexed(
        "x TEXT y TEXT", "HSET a x python-3", "HSET b x python-2 y 3", "HSET c x python"
    )
    assert store.keys("@x:python-3", dialect) == ["a"]
    assert store.keys("-python-3", dialect) == store.keys("python -3", dialect) == ["c"]


@pytest.mark.parametrize(
    ("options", "found"),
    [
        ("FILTER n (1 +inf", "bc"),
        ("FILTER n 2 9 FILTER n -inf 2", "b"),
        ("GEOFILTER g 10 50 20 km", "ab"),
        ("GEOFILTER g 10 50 20 km FILTER n 2 3", "b"),
    ],
)
def test_filters_among_the_options_narrow_the_query(options: str, found: str) -> None:
    lines = "HSET a n 1 g 10,50", "HSET b n 2 g 10.1,50", "HSET c n 3 g 11,50"
    store = indexed("n NUMERIC g GEO", *lines, count=2)
    assert store.keys("*", options) == [*found]
    assert "not NUMERIC" in store.keys("*", f"{options} FILTER g 1 2")


PIECES = [
    *(bytes([byte]) for byte in b"()[]{}|-~*%@$:;,\\\"' \0\xff"), b"=>", b"=>{$weight:", b"w'",
    b"=>[KNN 2 @v $vector", b"@tag:{", b"@n:[", b"inf", b"nan", b"1e999", b"9" * 30, b"the",
]  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(1, 100)))
def test_a_mutated_search_gets_a_reply_or_an_error(seed: int) -> None:
    rng, store = Random(seed), Store()
    store.write([b"FT.CREATE", b"i", *definition()])
    for number in range(12):
        store.write(*writes(b"doc:%d" % number, random_document(rng)))
    outcomes = set()
    for _ in range(700):
        command = RandomSearch(rng, b"i").command
        for _ in range(rng.randint(1, 3)):
            word = 2 if rng.random() < 0.8 else rng.randrange(2, len(command))
            text, at = command[word], rng.randint(0, len(command[word]))
            command[word] = text[:at] + rng.choice([b"", *PIECES]) + text[at + rng.randrange(4) :]
        reply = store.ask(command)
        assert isinstance(reply, list) or reply.startswith("-ERR "), command
        outcomes.add(type(reply))
    assert outcomes == {list, str}


@pytest.mark.parametrize("dialect", ["DIALECT 1", "DIALECT 2"])
@pytest.mark.parametrize("options", ["", "SORTABLE"])
def test_a_field_clause_of_stop_words_finds_the_values_that_have_no_other_words(
    dialect: str, options: str
) -> None:
    store = indexed(
        f"x TEXT {options} k TAG",
        *["HSET a x Will k 1", "HSET b x bob k 1", "HSET c x willing k 1", "HSET d x 'to be' k 1"],
    )
    for clause, found in {
        "@x:will": "a", "(@x:(will))": "a", '@x:"will"': "a", "@x:$p": "a", "@x:it": "",
        "@x:(will | be)": "ad", '@x:"to be"': "d", '@x:"be to"': "", "-@x:will": "bcd",
        "@x:(-will)": "bcd", "@x:(the bob)": "b", "the": "abcd",
    }.items():  # fmt: skip
        assert sorted(store.keys(clause + " @k:{1}", f"{dialect} PARAMS 2 p will")) == [*found], (
            clause
        )


def test_a_word_does_not_find_a_stop_word_of_the_same_stem() -> None:
    store = indexed("x TEXT", "HSET a x will", "HSET b x willing", "HSET c x wills")
    assert sorted(store.keys("@x:willing")) == ["b", "c"]
    assert store.keys("-@x:willing") == ["a"]
    assert "a" in store.keys("@x:will", "NOSTOPWORDS")
