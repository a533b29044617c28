import pytest

from rafter_kv.data.search.indexing.vocabulary import stem_of
from rafter_kv.data.search.language.schema import LANGUAGES, schema_of
from rafter_kv.results import CommandError
from tests.kv.data.search.kit import words_of

VECTOR = "SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("definition", "error"),
    [
        ("FILTER @a>1 SCHEMA a TAG", "FILTER is not supported"),
        ("TEMPORARY 5 SCHEMA a TAG", "TEMPORARY is not supported"),
        ("SKIPINITIALSCAN SCHEMA a TAG", "SKIPINITIALSCAN is not supported"),
        ("LANGUAGE_FIELD l SCHEMA a TAG", "LANGUAGE_FIELD is not supported"),
        ("LANGUAGE chinese SCHEMA a TEXT", "LANGUAGE chinese is not supported"),
        ("SCHEMA a TEXT PHONETIC dm:en", "PHONETIC is not supported"),
        ("SCHEMA a GEOSHAPE", "GEOSHAPE is not supported"),
        (VECTOR.replace("FLAT", "SVS-VAMANA"), "`SVS-VAMANA` is not supported"),
        (VECTOR.replace("FLOAT32", "INT8"), "`INT8` is not supported"),
        (VECTOR.replace("DIM 2", "DIM 0"), "DIM"),
        (VECTOR.replace("DIM 2", "BLOCK_SIZE 2"), "needs DIM"),
        (VECTOR.replace("6", "8"), "expected 8 arguments"),
        ("ON LIST SCHEMA a TAG", "`LIST` is not supported"),
        ("ON JSON SCHEMA $[ TAG", "path"),
        ("SCORE 2 SCHEMA a TAG", "SCORE"),
        ("SCHEMA a TAG SEPARATOR ab", "single character"),
        ("SCHEMA a TEXT WEIGHT inf", "WEIGHT"),
        ("SCHEMA a TAG b AS a TEXT", "Duplicate field"),
        ("SCHEMA a BLOB", "Invalid field type for field `a`"),
        ("SCHEMA", "Fields arguments are missing"),
        ("PREFIX 1 a", "missing"),
    ],
)
def test_what_is_invalid_or_left_out_is_refused_by_name(definition: str, error: str) -> None:
    with pytest.raises(CommandError) as raised:
        schema_of(tuple(words_of(definition)))
    assert error.lower() in raised.value.line.lower()


def test_every_language_has_a_stemmer() -> None:
    assert all(stem_of(b"words", language) for language in LANGUAGES)


@pytest.mark.parametrize(
    ("language", "word", "stem"),
    [
        ("english", "international", "internat"),
        ("english", "intervals", "interval"),
        ("english", "skis", "ski"),
        ("dutch", "lichamelijke", "lichamelijk"),
        ("french", "continuellement", "continuel"),
        ("german", "häuser", "haus"),
    ],
)
def test_stems_are_those_of_pystemmer_3_1(language: str, word: str, stem: str) -> None:
    """Results would depend on the leader if nodes differed. 3.0 has other English stems."""
    assert stem_of(word.encode(), language).decode() == stem
