"""The replies of FT.INFO and FT.TAGVALS. Clients read some of FT.INFO by position."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final

from rafter_core.slices import Incremental
from rafter_kv.data.search.language.schema import FLAGS, Field, Kind, Schema, schema_of
from rafter_kv.data.search.parts import check_size, decode
from rafter_kv.data.search.summaries import Details, Failure, Summary
from rafter_kv.data.state.kinds.indexes import DEFINITION_FIELD
from rafter_kv.data.values.long_sort import sort_incrementally
from rafter_kv.results import EITHER, MAP, SET, PagedArray, Result

_MEBIBYTE: Final = 1 << 20
_POSITION_BYTES: Final = 4
_COLLECTOR: Final = (
    b"bytes_collected", b"total_ms_run", b"total_cycles", b"average_cycle_time_ms",
    b"last_run_time_ms", b"gc_numeric_trees_missed", b"gc_blocks_denied",
)  # fmt: skip
_CURSORS: Final = (b"global_idle", b"global_total", b"index_capacity", b"index_total")
"""rafter has neither a garbage collector nor open cursors, so all these figures are 0."""


def information(summaries: Sequence[Summary], details: Sequence[Details]) -> Result:
    """Return FT.INFO for all groups: the fields of RediSearch 2.10 in its order, then rafter's."""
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
        **_sizes(total, details),
        b"hash_indexing_failures": total.failures,
        b"total_indexing_time": 1000.0 * sum([each.indexing_seconds for each in details]),
        b"indexing": int(total.is_building > 0),
        b"percent_indexed": max(0.0, share),
        # Each search reaches all groups.
        b"number_of_uses": max([sum(each.searches.values()) for each in details], default=0),
        b"cleaning": 0,
        b"gc_stats": _map(dict.fromkeys(_COLLECTOR, 0.0)),
        b"cursor_stats": _map(dict.fromkeys(_CURSORS, 0)),
    }
    if schema.custom_stop_words is not None:
        figures[b"stopwords_list"] = [*sorted(schema.custom_stop_words)]
    used = {dialect for each in details for dialect in each.searches}
    figures[b"dialect_stats"] = _map({b"dialect_%d" % n: int(n in used) for n in (1, 2, 3, 4)})
    figures |= _failures(schema, total.failures, details)
    figures[DEFINITION_FIELD] = [*definition]
    if error := max([each.error for each in details], default=""):
        figures[b"index_error"] = error.removeprefix("-").encode()
    return _map(figures)


def _map(figures: dict[bytes, Result]) -> Result:
    return [MAP, *[each for pair in figures.items() for each in pair]]


def _sizes(total: Summary, details: Sequence[Details]) -> dict[bytes, Result]:
    positions = sum([each.positions for each in details])
    table_bytes = total.used_bytes - total.word_bytes - total.vector_bytes
    return {
        b"inverted_sz_mb": total.word_bytes / _MEBIBYTE,
        b"vector_index_sz_mb": total.vector_bytes / _MEBIBYTE,
        b"total_inverted_index_blocks": total.terms + sum([each.tags for each in details]),
        b"offset_vectors_sz_mb": _POSITION_BYTES * positions / _MEBIBYTE,
        b"doc_table_size_mb": table_bytes / _MEBIBYTE,
        b"sortable_values_size_mb": sum([each.sorted_bytes for each in details]) / _MEBIBYTE,
        b"key_table_size_mb": sum([each.key_bytes for each in details]) / _MEBIBYTE,
        b"tag_overhead_sz_mb": sum([each.tag_bytes for each in details]) / _MEBIBYTE,
        b"text_overhead_sz_mb": sum([each.text_bytes for each in details]) / _MEBIBYTE,
        b"total_index_memory_sz_mb": total.used_bytes / _MEBIBYTE,
        b"geoshapes_sz_mb": 0.0,
        b"records_per_doc_avg": total.records / max(1, total.documents),
        b"bytes_per_record_avg": total.word_bytes / max(1, total.records),
        b"offsets_per_term_avg": positions / max(1, total.records),
        b"offset_bits_per_record_avg": 8.0 * _POSITION_BYTES if positions else 0.0,
    }


def _failures(schema: Schema, count: int, details: Sequence[Details]) -> dict[bytes, Result]:
    counts = sum([Counter(each.failures) for each in details], Counter[int]())
    by_time = sorted([failure for each in details for failure in each.last_failures])
    last = {failure.position: failure for failure in by_time}
    fields: list[Result] = []
    for field in schema.fields.values():
        names: list[Result] = [b"identifier", field.source, b"attribute", field.name]
        errors = _errors(counts[field.position], last.get(field.position))
        fields.append([MAP, *names, b"Index Errors", errors])
    latest = by_time[-1] if by_time else None
    return {b"Index Errors": _errors(count, latest), b"field statistics": fields}


def _errors(count: int, last: Failure | None) -> Result:
    reason, key = (b"N/A", b"N/A") if last is None else (last.reason.encode(), last.key)
    counted: list[Result] = [MAP, b"indexing failures", count]
    return [*counted, b"last indexing error", reason, b"last indexing error key", key]


def _attribute(field: Field) -> tuple[list[Result], list[Result]]:
    """Return the options of a field as names and values, and its flags."""
    pairs: list[Result] = [b"identifier", field.source, b"attribute", field.name]
    pairs += b"type", field.kind.value
    if field.kind is Kind.TEXT:
        pairs += b"WEIGHT", field.weight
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
    ordered = yield from sort_incrementally(lists)
    for tag, _ in groupby(tag for page in ordered for tag in page):
        tags.append(tag)
        check_size(results=tags.count)
        yield 1
    return tags.result()
