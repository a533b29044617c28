"""Trimming, for XADD and XTRIM."""

from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGE_COST, INLINE_BUDGET
from rafter_kv.data.commands.arguments import require_integer
from rafter_kv.data.commands.stream_ids import parse_id
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.consumer_group import ConsumerGroup
from rafter_kv.data.values.entry_chunk import CHUNK_ENTRIES_MAX, EntryChunk
from rafter_kv.data.values.id_table import ID_MAX
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import Arguments, CommandError, Result, word_at

POLICIES: Final = (b"KEEPREF", b"DELREF", b"ACKED")
"""For entries that groups refer to: delete them, delete the references too, or keep them."""

_LIMIT_DEFAULT: Final = 100 * CHUNK_ENTRIES_MAX
_NO_BOUND: Final = ID_MAX + 1
_CONFLICT: Final = "-ERR syntax error, MAXLEN and MINID options at the same time are not compatible"


class Trimming:
    """MAXLEN or MINID with their options. `keep` and `below` are those of `EntryTable.trim`."""

    __slots__ = ("_has_policies", "below", "is_exact", "is_given", "keep", "limit", "policy")

    def __init__(self, has_policies: bool) -> None:
        self._has_policies = has_policies
        self.policy = b""
        self.is_given = False
        self.keep = 0
        self.below = _NO_BOUND
        self.is_exact = True
        self.limit = -1
        """0 for none, -1 if it was not given."""

    @property
    def checks_groups(self) -> bool:
        """Whether it needs `trim_each` instead of `trim`."""
        return self.policy in (b"DELREF", b"ACKED")

    def take_option(self, arguments: Arguments, at: int) -> int:
        """Parse the option at a position; return the next position, or `at` if it is no option.

        Raises CommandError.
        """
        option, left = word_at(arguments, at).upper(), len(arguments) - at - 1
        if option in (b"MAXLEN", b"MINID") and left:
            if self.is_given:
                raise CommandError(_CONFLICT)
            self.is_given = True
            sign = word_at(arguments, at + 1)
            if left > 1 and sign in (b"~", b"="):
                self.is_exact = sign == b"="
                at += 1
            if option == b"MINID":
                self.below = parse_id(arguments[at + 1])
            else:
                self.keep = require_integer(word_at(arguments, at + 1))
                if self.keep < 0:
                    raise CommandError("-ERR The MAXLEN argument must be >= 0.")
            return at + 2
        if option == b"LIMIT" and left:
            self.limit = require_integer(arguments[at + 1])
            if self.limit < 0:
                raise CommandError("-ERR The LIMIT argument must be >= 0.")
            return at + 2
        if self._has_policies and not self.policy and option in POLICIES:
            self.policy = option
            return at + 1
        return at

    def check(self, is_needed: bool) -> None:
        """Raise CommandError for options that do not go together."""
        if self.limit > 0 and not self.is_given:
            raise CommandError(
                "-ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            )
        if is_needed and not self.is_given:
            raise CommandError("-ERR syntax error, XTRIM must be called with a trimming strategy")
        if self.is_exact and self.limit >= 0:
            raise CommandError(
                "-ERR syntax error, LIMIT cannot be used without the special ~ option"
            )

    def trim(self, keyspace: KeySpace, key: bytes, stream: Stream) -> int:
        """Remove the surplus entries, by whole chunks where possible; return how many."""
        before = len(stream)
        chunks = stream.entries.trim(self.keep, self.below, self._limit(), self.is_exact)
        removed = before - len(stream)
        if removed > INLINE_BUDGET:
            keyspace.lazy_free(chunks)
        if removed:
            keyspace.changed(key, stream, b"xtrim")
        return removed

    def trim_each(self, keyspace: KeySpace, key: bytes, stream: Stream) -> Incremental[Result]:
        """Remove the surplus entries one by one, as the policy allows; return how many.

        As in Redis, `~` only permits a limit, which counts whole chunks.
        """
        entries, limit = stream.entries, self._limit()
        before, first, below = len(entries), 0, self.below
        group: ConsumerGroup
        if self.policy == b"ACKED":
            for group in stream.groups.values():
                below = min(below, group.last_id + 1)
                yield 1
        while len(entries) > self.keep and first < below:
            chunk = entries.next_chunk(first)
            if chunk is None or (limit and before - len(entries) + len(chunk) > limit):
                break
            last, surplus = chunk.id_at(-1), len(entries) - self.keep
            is_whole = surplus >= len(chunk) and max(last, chunk.popped_id) < self.below
            kept: set[int] = set()
            if self.policy == b"ACKED":
                for group in stream.groups.values():
                    pending = group.pending.between(chunk.id_at(0), last)[0]
                    kept.update(pending)
                    yield 1 + len(pending) // 8
            end = chunk.index_of(below)
            ids = _first_ids(chunk, end, kept, surplus)
            if ids and self.policy == b"DELREF":
                yield from _acknowledge_everywhere(stream, ids)
            for entry_id in ids:
                entries.pop(entry_id)
            yield 1 + CHANGE_COST * len(ids) + end // 4
            if not is_whole:
                break
            first = last + 1
        if len(entries) < before:
            keyspace.changed(key, stream, b"xtrim")
        return before - len(entries)

    def _limit(self) -> int:
        return max(0, self.limit) if self.limit >= 0 or self.is_exact else _LIMIT_DEFAULT


def _first_ids(chunk: EntryChunk, end: int, kept: set[int], count: int) -> list[int]:
    ids: list[int] = []
    for at in range(end):
        entry_id = chunk.id_at(at)
        if entry_id not in kept:
            ids.append(entry_id)
            if len(ids) == count:
                break
    return ids


def _acknowledge_everywhere(stream: Stream, ids: list[int]) -> Incremental[None]:
    for name in [*stream.groups.members()]:
        found: ConsumerGroup = stream.groups.get(name)
        yield 1
        if found.pending.between(ids[0], ids[-1], 1)[0]:
            group = stream.own_group(name)
            assert group is not None, "it is in the table"
            for entry_id in ids:
                group.acknowledge(entry_id)
            stream.settle(group)
            yield CHANGE_COST * len(ids)
