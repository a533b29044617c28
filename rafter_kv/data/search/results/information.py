"""The replies of FT.INFO and FT.TAGVALS. Clients read some of FT.INFO by position."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final

from rafter_kv.costs import Incremental
from rafter_kv.data.search.language.schema import FLAGS, Field, Kind, schema_of
from rafter_kv.data.search.language.values import number_text
from rafter_kv.data.search.parts import Summary, check_size, decode
from rafter_kv.data.state.kinds.indexes import DEFINITION_FIELD
from rafter_kv.data.values.long_sort import sort_in_slices
from rafter_kv.results import EITHER, MAP, SET, PagedArray, Result

_MEBIBYTE: Final = 1 << 20
_UNUSED_SIZES: Final = (
    b"offset_vectors_sz_mb", b"sortable_values_size_mb", b"key_table_size_mb",
    b"offsets_per_term_avg", b"offset_bits_per_record_avg",
)  # fmt: skip


def information(summaries: Sequence[Summary]) -> Result:
    """Return FT.INFO for the summaries of all groups."""
    name, definition, *_ = summaries[0]
    schema = schema_of(tuple(definition))
    sums: list[Any] = [sum(each) for each in zip(*[s[2:] for s in summaries], strict=True)]
    total = Summary(name, definition, *sums)
    described: list[Result] = [MAP, b"key_type", b"JSON" if schema.is_json else b"HASH"]
    described += b"prefixes", [*schema.prefixes]
    if schema.language != "english":
        described += b"default_language", schema.language.encode()
    described += b"default_score", schema.score
    fields = [_attribute(field) for field in schema.fields.values()]
    old: list[Result] = [pairs + flags for pairs, flags in fields]
    new: list[Result] = [[MAP, *pairs, b"flags", flags] for pairs, flags in fields]
    share = min(0.99, 1 - total.unscanned / max(1, total.keys)) if total.is_building else 1.0
    figures: dict[bytes, Result] = {
        b"index_name": name,
        b"index_options": [*schema.flags],
        b"index_definition": described,
        b"attributes": [EITHER, old, new],
        b"num_docs": total.documents,
        b"max_doc_id": total.documents + total.failures,
        b"num_terms": total.terms,
        b"num_records": total.records,
        b"inverted_sz_mb": total.word_bytes / _MEBIBYTE,
        b"vector_index_sz_mb": total.vector_bytes / _MEBIBYTE,
        b"doc_table_size_mb": (total.used_bytes - total.word_bytes - total.vector_bytes)
        / _MEBIBYTE,
        b"total_index_memory_sz_mb": total.used_bytes / _MEBIBYTE,
        b"records_per_doc_avg": total.records / max(1, total.documents),
        b"bytes_per_record_avg": total.word_bytes / max(1, total.records),
        **dict.fromkeys(_UNUSED_SIZES, 0.0),
        b"hash_indexing_failures": total.failures,
        b"indexing": int(total.is_building > 0),
        b"percent_indexed": max(0.0, share),
    }
    if schema.custom_stop_words is not None:
        figures[b"stopwords_list"] = [*sorted(schema.custom_stop_words)]
    figures[DEFINITION_FIELD] = [*definition]
    return [MAP, *[each for pair in figures.items() for each in pair]]


def _attribute(field: Field) -> tuple[list[Result], list[Result]]:
    """Return the options of a field as names and values, and its flags."""
    pairs: list[Result] = [b"identifier", field.source, b"attribute", field.name]
    pairs += b"type", field.kind.value
    if field.kind is Kind.TEXT:
        pairs += b"WEIGHT", number_text(field.weight)
    elif field.kind is Kind.TAG:
        pairs += b"SEPARATOR", field.separator
    elif (vector := field.vector) is not None:
        pairs += b"algorithm", vector.algorithm, b"data_type", vector.element
        pairs += b"dim", vector.dimensions, b"distance_metric", vector.metric
        if vector.algorithm == b"HNSW":
            pairs += b"M", vector.links, b"ef_construction", vector.construction
    return pairs, [flag for flag in FLAGS if flag in field.flags]


def tag_values(pages: Sequence[bytes]) -> Incremental[Result]:
    """Return FT.TAGVALS for the encoded lists of tags of all groups. Raises CommandError."""
    lists: list[list[bytes]] = []
    for page in pages:
        lists.append(decode(page))
        yield 1 + len(lists[-1]) // 4
    tags = PagedArray(SET)
    ordered = yield from sort_in_slices(lists)
    for tag, _ in groupby(tag for page in ordered for tag in page):
        tags.append(tag)
        check_size(results=tags.count)
        yield 1
    return tags.result()
