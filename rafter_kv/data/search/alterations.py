"""Decides which searches the former index may answer while FT.ALTER builds the new one."""

from __future__ import annotations

from rafter_core.slices import Incremental
from rafter_kv.data.search.language.query import Node, Query, Target
from rafter_kv.data.search.language.query_parser import parse_query
from rafter_kv.data.search.language.request import Request
from rafter_kv.data.search.language.schema import Definition, schema_of
from rafter_kv.data.search.protocol import TAGVALS
from rafter_kv.results import Arguments, CommandError


def suffices(earlier: Definition, present: Definition, command: Arguments) -> Incremental[bool]:
    """Return whether a command uses none of the added fields. Raises CommandError if it is invalid.

    A word without a field uses all TEXT fields.
    """
    old, new = schema_of(earlier), schema_of(present)
    added = new.fields.keys() - old.fields.keys()
    if command[0] == TAGVALS:
        return command[2] not in added
    request = Request(command)
    named = [word.removeprefix(b"@") for word in command[3:]]
    if added.intersection([*named, *(request.pipeline.implied if request.pipeline else ())]):
        return False
    wanted = yield from parse_query(request, new)
    try:
        return _shape_of(wanted) == _shape_of((yield from parse_query(request, old)))
    except (CommandError, RecursionError):
        return False


def _shape_of(part: object) -> object:
    """Return a part of a query as values that can be compared."""
    if isinstance(part, Node | Query | Target):
        return type(part), _shape_of(part.__getstate__())
    if isinstance(part, dict):
        return {name: _shape_of(each) for name, each in part.items()}
    return [*map(_shape_of, part)] if isinstance(part, tuple) else part
