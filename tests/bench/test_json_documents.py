"""The inputs of `python -m bench json_documents` are what its figures say."""

import pytest

from bench import json_documents
from tests.kv.data.json.kit import parsed, text_of


def test_a_record_has_about_200_bytes() -> None:
    assert all(190 <= len(text_of(json_documents.record(number))) <= 210 for number in range(50))


@pytest.mark.parametrize("make", [json_documents.records, json_documents.fields])
def test_a_long_document_is_canonical_and_nearly_of_the_wanted_size(make) -> None:
    text = make(100_000)
    assert parsed(text) == text
    assert 95_000 < len(text) <= 100_000
