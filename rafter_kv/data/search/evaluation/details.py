"""Collects one group's `Details` for FT.INFO."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from rafter_kv.data.search.evaluation.views import View
from rafter_kv.data.search.indexing.index import Index
from rafter_kv.data.search.indexing.word_columns import TagColumn, TextColumn
from rafter_kv.data.search.summaries import Details


def details_of(indexes: Sequence[Index], views: Sequence[View] = ()) -> Details:
    """Return the details of some indexes. With `views`, only the failures in these count."""
    failures: Counter[int] = Counter()
    failing = [(v.index, v.failed) for v in views] or [(each, each.failed) for each in indexes]
    for index, failed in failing:
        for position, documents in index.failed_by_field.items():
            failures[position] += documents.intersection_cardinality(failed)
    columns = [column for index in indexes for column in index.columns]
    tags = [column for column in columns if isinstance(column, TagColumn)]
    texts = [column for column in columns if isinstance(column, TextColumn)]
    return Details(
        failures=dict(failures),
        last_failures=[each for index in indexes for each in index.last_failures.values()],
        searches=dict(sum([index.searches for index in indexes], Counter[int]())),
        indexing_seconds=sum([index.indexing_seconds for index in indexes]),
        tags=sum([len(column.vocabulary.ids) for column in tags]),
        positions=sum([index.total_length for index in indexes]),
        key_bytes=sum([index.key_bytes for index in indexes]),
        tag_bytes=sum([column.vocabulary.used_bytes for column in tags]),
        text_bytes=sum([column.vocabulary.used_bytes for column in texts]),
        sorted_bytes=sum([column.sorted_bytes for column in texts]),
    )
