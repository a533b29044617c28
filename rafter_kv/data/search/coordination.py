"""Asks all groups for their parts of a search, and merges them. It does no I/O itself."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import Any, Final

from mypy_extensions import mypyc_attr

from rafter_core.slices import Incremental, as_list
from rafter_kv.data.search.catalog import NO_SUCH_INDEX, UNKNOWN_TO_INFO
from rafter_kv.data.search.language.request import APPROXIMATE, REVISED, SEEK_STOP_WORDS, Request
from rafter_kv.data.search.language.schema import schema_of
from rafter_kv.data.search.parts import decode, encode, summed, unpack_parts
from rafter_kv.data.search.protocol import (
    ALONE,
    ANSWER,
    CHECK,
    FORBIDDEN,
    IN_PORTIONS,
    INFO,
    LIST,
    MEASURE,
    OPEN,
    OUTDATED,
    PENDING,
    RELEASE,
    REQUEST,
    RESUME,
    TAGVALS,
    uncovered,
)
from rafter_kv.data.search.results.information import information, tag_values
from rafter_kv.data.search.results.replies import BOTH, replying, whole
from rafter_kv.data.search.summaries import Summary, decode_details
from rafter_kv.results import SET, Arguments, CommandError, Result

_DIFFERENT: Final = (
    "-ERR the groups have different definitions of the index, as after a recovery from quorum "
    "loss; drop it and create it again"
)


class Isolation(Enum):
    """How a search gets to see one state."""

    ONE_GROUP = auto()
    LOCKS = auto()
    TICKETS = auto()


@mypyc_attr(allow_interpreted_subclasses=True)
class Groups:
    """The groups that a search asks. Each context of a search implements it."""

    may_approximate = False
    """Whether a search of an HNSW field may miss a vector."""

    def __init__(self, count: int, has_locks: bool) -> None:
        self.count = count
        self.can_resume = not has_locks
        """Whether a long search may run in portions."""
        self.is_answering = False
        """Whether the last round has begun in all groups, which fixes the state that it sees."""
        self.suspended: list[bytes] = []
        """The name under which each group keeps the search, if any does."""
        many = Isolation.LOCKS if has_locks else Isolation.TICKETS
        self.isolation = Isolation.ONE_GROUP if count == 1 else many

    def asking(self, requests: list[list[bytes]]) -> Incremental[list[Result]]:
        """Send a request to each group in order, and return the results.

        If it `can_resume`, a request may be empty. That group is not asked.
        """
        raise NotImplementedError


def searching(
    groups: Groups, command: Arguments, grants: bytes, protocol: int
) -> Incremental[Result]:
    """Execute a command that reads an index.

    Raises CommandError. Under TICKETS that may be OUTDATED, and the caller has to try again.
    """
    words = as_list(command)
    request = None if words[0] in (INFO, LIST, TAGVALS) else Request(words)
    results = yield from _gathering(groups, words, request, grants)
    groups.is_answering = True
    return (yield from _concluding(groups, words, request, results, protocol))


def releasing(groups: Groups) -> Incremental[None]:
    """Have the groups forget a search that they have suspended."""
    if groups.suspended:
        yield from groups.asking(_about(RELEASE, groups.suspended))
        groups.suspended = []


def _gathering(
    groups: Groups, command: list[bytes], request: Request | None, grants: bytes
) -> Incremental[list[Result]]:
    name = command[0]
    has_portions = groups.can_resume and name != INFO
    prefix = IN_PORTIONS if has_portions else b""
    if request is not None:
        command = command.copy()
        command.insert(3, APPROXIMATE if groups.may_approximate else REVISED)
        command.insert(4, SEEK_STOP_WORDS)
    step, contexts = ALONE, [b""] * groups.count
    if groups.isolation is not Isolation.ONE_GROUP and name not in (INFO, LIST):
        step = ANSWER
        opened: list[Any] = [(None, [])] * groups.count
        has_tickets = groups.isolation is Isolation.TICKETS
        if has_tickets or (request is not None and request.uses_scores):
            first = prefix + (OPEN if has_tickets else MEASURE)
            answers = yield from _asking(groups, first, grants, contexts, command)
            opened = [decode(words[0]) for words in answers]
        statistics = summed([each for _, each in opened])
        contexts = [encode((ticket, statistics)) for ticket, _ in opened]
    requests = [[REQUEST, prefix + step, grants, each, *command] for each in contexts]
    return (yield from groups.asking(requests))


def _concluding(
    groups: Groups,
    command: list[bytes],
    request: Request | None,
    results: list[Result],
    protocol: int,
) -> Incremental[Result]:
    name = command[0]
    answers = yield from _answers(groups, command, results)
    if request is not None:
        parts = [part for words in answers for part in unpack_parts(words)]
        return (yield from replying(request, parts, protocol))
    if name == INFO:
        details = [decode_details(words[1]) for words in answers if len(words) > 1]
        return information([Summary(*decode(words[0])) for words in answers], details)
    if name == LIST:
        return [SET, *sorted({each for words in answers for each in decode(words[0])})]
    tags = yield from tag_values([page for words in answers for page in words])
    return (yield from whole(tags)) if protocol == BOTH else tags


def checking(
    groups: Groups,
    command: Arguments,
    positions: tuple[int, ...],
    grants: bytes,
    patterns: list[bytes],
) -> Incremental[None]:
    """Raise CommandError unless the grants cover the indexes that a command names at `positions`.

    Failing that, the key `patterns` together may cover them. An unknown name is left to
    the command.
    """
    for at in positions:
        request = [REQUEST, CHECK, grants, b"", command[0], command[at]]
        results = yield from groups.asking([request.copy() for _ in range(groups.count)])
        if patterns and FORBIDDEN in results:
            results = yield from _checking_patterns(groups, command[at], patterns)
        for result in results:
            if isinstance(result, str) and not result.endswith(NO_SUCH_INDEX):
                raise CommandError(result)


def _checking_patterns(
    groups: Groups, name: bytes, patterns: list[bytes]
) -> Incremental[list[Result]]:
    """Return the groups' errors. CHECK knows only prefixes, so it fetches the definitions."""
    results = yield from _gathering(groups, [INFO, name], None, b"")
    for result in results:
        if not isinstance(result, str):
            words: Any = yield from whole(result)
            schema = schema_of(tuple(Summary(*decode(words[1])).definition))
            if (yield from uncovered(patterns, schema.prefixes)):
                return [FORBIDDEN]
    return [result for result in results if isinstance(result, str)]


def _asking(
    groups: Groups, step: bytes, grants: bytes, contexts: Sequence[bytes], command: Arguments
) -> Incremental[list[list[bytes]]]:
    results = yield from groups.asking([[REQUEST, step, grants, c, *command] for c in contexts])
    return (yield from _answers(groups, command, results))


def _resuming(groups: Groups, results: list[Result]) -> Incremental[list[Result]]:
    """Replace the results that are PENDING. After an error in any group, they are left out."""
    names = [*map(_pending_name, results)]
    groups.suspended = names
    while any(names) and sum([isinstance(each, str) for each in results]) == sum(map(bool, names)):
        more = yield from groups.asking(_about(RESUME, names))
        if len(more) != groups.count:  # slots have moved
            return more
        results = [
            new if name else old for name, new, old in zip(names, more, results, strict=True)
        ]
        names = [*map(_pending_name, results)]
    yield from releasing(groups)
    return [each for each in results if not _pending_name(each)]


def _pending_name(result: Result) -> bytes:
    if isinstance(result, str) and result.startswith(PENDING):
        return result.removeprefix(PENDING).encode()
    return b""


def _about(step: bytes, names: list[bytes]) -> list[list[bytes]]:
    return [[REQUEST, step, b"", name, b""] if name else [] for name in names]


def _answers(
    groups: Groups, command: Arguments, results: list[Result]
) -> Incremental[list[list[bytes]]]:
    """Return the strings of each group's result, if all have used the same definition."""
    if any(_pending_name(result) for result in results):
        results = yield from _resuming(groups, results)
    errors = [result for result in results if isinstance(result, str)]
    if errors:
        line = next((each for each in errors if each != OUTDATED), OUTDATED)
        is_unknown = command[0] == INFO and line.endswith(NO_SUCH_INDEX)
        raise CommandError(UNKNOWN_TO_INFO if is_unknown else line)
    answers: list[list[bytes]] = []
    for result in results:
        answer: Any = yield from whole(result)
        answers.append(answer)
    if any(words[0] != answers[0][0] for words in answers):
        raise CommandError(OUTDATED if groups.isolation is Isolation.TICKETS else _DIFFERENT)
    return [words[1:] for words in answers]
