"""The steps of `rafter_kv.data.search.protocol`. This module imports all search libraries."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TypeAlias, final

from rafter_core.slices import Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.search.evaluation.answers import Search
from rafter_kv.data.search.evaluation.details import details_of
from rafter_kv.data.search.evaluation.views import View, views_of
from rafter_kv.data.search.indexing.follower import Follower
from rafter_kv.data.search.indexing.history import Change
from rafter_kv.data.search.indexing.index import Index
from rafter_kv.data.search.indexing.vectors import VectorColumn
from rafter_kv.data.search.indexing.word_columns import TagColumn, TextColumn, WordColumn
from rafter_kv.data.search.language.arguments import error, shown
from rafter_kv.data.search.language.query_parser import parse_query
from rafter_kv.data.search.language.request import Request
from rafter_kv.data.search.language.schema import Definition, Field, Kind
from rafter_kv.data.search.parts import Statistics, Ticket, check_size, decode, encode, pack_parts
from rafter_kv.data.search.portions import Reading
from rafter_kv.data.search.protocol import ANSWER, INFO, MEASURE, OPEN, OUTDATED, TAGVALS
from rafter_kv.data.search.summaries import Summary
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import CommandError

Followed: TypeAlias = Sequence[tuple[Follower, tuple[KeySpace, Collection[bytes]]]]
"""Each follower with its keyspace, and the keys of that which are shadowed."""


@final
class Steps:
    """One request on followers that have caught up, and do not change meanwhile."""

    def __init__(
        self,
        name: bytes,
        definition: Definition,
        followed: Followed,
        command: list[bytes],
        now_ms: int,
        reading: Reading,
    ) -> None:
        self._reading = reading
        self._name, self._definition = name, definition
        self._followed, self._command, self._now_ms = followed, command, now_ms
        self._follower, (self._keyspace, _) = followed[0]

    def running(self, step: bytes, context: bytes) -> Incremental[list[bytes]]:
        """Return the strings of the result. Raises CommandError."""
        name = self._command[0]
        if name == INFO:
            views = yield from self._views()
            summary = summary_so_far(self._name, self._definition, self._followed)
            documents = sum([len(view.visible) for view in views])
            failures = sum([len(view.failed) for view in views])
            summary = summary._replace(documents=documents, failures=failures)
            details = details_of([follower.index for follower, _ in self._followed], views)
            return [encode(summary), encode(details)]
        if step in (MEASURE, OPEN):
            return [encode((yield from self._opening(step == OPEN)))]
        ticket, statistics = decode(context) if step == ANSWER else (None, None)
        changes: list[Change] | None = []
        if ticket is not None:
            changes = self._follower.redeem(self._keyspace, Ticket(*ticket), self._now_ms)
        if changes is None:
            raise CommandError(OUTDATED)
        if name == TAGVALS:
            return (yield from self._listing_tags(changes))
        request = Request(self._command)
        search = yield from self._search(request)
        if changes and (yield from search.is_affected_by(changes, is_answered=False)):
            raise CommandError(OUTDATED)
        parts = yield from search.answering(statistics)
        if changes and (yield from search.is_affected_by(changes, is_answered=True)):
            raise CommandError(OUTDATED)
        self._followed[-1][0].index.searches[request.dialect] += 1
        self._reading.detach()
        yield from search.pager.finishing()
        return pack_parts(parts)

    def _views(self) -> Incremental[list[View]]:
        views: list[View] = []
        for follower, (keyspace, shadowed) in self._followed:
            more = yield from views_of(follower, keyspace, self._now_ms, shadowed)
            views.extend(more)
        return views

    def _search(self, request: Request) -> Incremental[Search]:
        schema = self._follower.schema
        query = yield from parse_query(request, schema)
        views = yield from self._views()
        return Search(request, query, schema, views, self._now_ms, self._reading)

    def _opening(self, has_ticket: bool) -> Incremental[tuple[Ticket | None, Statistics]]:
        statistics: Statistics = []
        if self._command[0] != TAGVALS and (request := Request(self._command)).uses_scores:
            statistics = yield from (yield from self._search(request)).measuring()
        return self._follower.issue(self._now_ms) if has_ticket else None, statistics

    def _tag_field(self) -> Field:
        field = self._follower.schema.fields.get(self._command[2])
        if field is None:
            raise error(f"No such field `{shown(self._command[2])}`")
        if field.kind is not Kind.TAG:
            raise error(f"Not a tag field: `{shown(field.name)}` is {field.kind.name}")
        return field

    def _listing_tags(self, changes: list[Change]) -> Incremental[list[bytes]]:
        at = self._tag_field().position
        for change in changes:
            old, new = [each and each.entries and each.entries[at] for each in change]
            if old != new or any(
                each.has_field_deadline or 0 < each.deadline_ms <= self._now_ms
                for each in filter(None, change)
            ):
                raise CommandError(OUTDATED)
        pages: list[bytes] = []
        count = size_bytes = 0
        for view in (yield from self._views()):
            column = view.index.columns[at]
            assert isinstance(column, TagColumn)
            postings = column.vocabulary.postings
            for page in pages_of(column.vocabulary.ids.items()):
                tags = [tag for tag, each in page if postings[each].intersect(view.visible)]
                pages.append(encode(tags))
                count, size_bytes = count + len(tags), size_bytes + len(pages[-1])
                check_size(results=count, size_bytes=size_bytes)
                yield len(page)
        return pages


def summary_so_far(name: bytes, definition: Definition, followed: Followed) -> Summary:
    """Return the figures of FT.INFO, also of indexes that are being built. Nothing is masked."""
    indexes: list[Index] = [follower.index for follower, _ in followed]
    columns = [column for index in indexes for column in index.columns]
    words = [column for column in columns if isinstance(column, WordColumn)]
    return Summary(
        name,
        definition,
        documents=sum([len(index.live) for index in indexes]),
        failures=sum([len(index.failed) for index in indexes]),
        terms=sum([len(each.vocabulary.ids) for each in words if isinstance(each, TextColumn)]),
        records=sum([column.records for column in words]),
        used_bytes=sum([index.used_bytes for index in indexes]),
        word_bytes=sum([column.used_bytes for column in words]),
        vector_bytes=sum([each.used_bytes for each in columns if isinstance(each, VectorColumn)]),
        keys=sum([keyspace.key_count for _, (keyspace, _) in followed]),
        unscanned=sum([each.unscanned(keyspace.key_count) for each, (keyspace, _) in followed]),
        is_building=not all(follower.is_built for follower, _ in followed),
    )
