"""Fetches only what a cross-group command reads of its values.

Small values travel whole. For a large one, the command may run on an *excerpt*: a value with just
the members that decide the result. The keys are locked, so several reads see one state.

An excerpt may be empty, unlike a stored value. That is enough for a key that is overwritten, or has
the wrong type. No command changes an excerpt in place, so none is ever written back.

Building a large set costs several times as much as fetching its members. So the intersection and
the union of large sets are made from the fetched members, and the command does not run at all.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final

from rafter_core.features import FEATURE_LEVEL
from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.costs import pages_of
from rafter_kv.data.algorithms.doubles import parse_double
from rafter_kv.data.command_spec import Access, CommandSpec
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.dump import EXACT_DUMP
from rafter_kv.data.commands.event_scope import as_one_command
from rafter_kv.data.commands.geo import SearchedArea
from rafter_kv.data.commands.sort import SortReads, has_valid_options
from rafter_kv.data.commands.sorted_set_encoding import converting
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.data.rdb.payload import dump_incrementally, load_incrementally
from rafter_kv.data.rdb.values import SetData
from rafter_kv.data.script_requests import PEEK
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.registers import EMPTY
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.data.values.table import Table
from rafter_kv.results import SET, TYPE_NONE, WRONG_TYPE, CommandError, Result, is_error
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.script_effects.overlay import Overlay
from rafter_kv.server.transactions.copied_values import TOO_LARGE, CopiedValues
from rafter_kv.server.transactions.moves import restoring

Ask = Callable[[int, Iterable[list[bytes]]], list[Any]]
"""Returns the results of commands in a database, which have their keys at [1]."""
Execute = Callable[[int, CommandSpec, list[bytes]], Result]
"""Returns the result of a command in a database, wherever its keys are."""

_STRING: Final = "+string"
_LIST: Final = "+list"
_SET: Final = "+set"
_ZSET: Final = "+zset"
_HASH: Final = "+hash"
_READ_TYPES: Final[dict[str, tuple[str, ...]]] = {
    "set": (_SET,),
    "sorted-set": (_SET, _ZSET),
    "geo": (_ZSET,),
    "string": (_STRING,),
    "bitmap": (_STRING,),
    "hyperloglog": (_STRING,),
    "list": (),  # a valid command is a `Move`
}
"""By the group of a command, the types that its sources may have."""
_MGET: Final = DATA_COMMANDS[b"MGET"]
_SIZE_RATIO_MIN: Final = 4
"""A set is asked for single members if it has this many times as many. Copying takes one trip."""
_KEYS_PER_ROUND: Final = 2048
_LISTED_MAX = 1 << 15
"""A larger set travels as a DUMP, which is decoded incrementally, unlike an array."""
_PART_BYTES: Final = 16 << 10
_SEEN_COUNT: Final = 1 << 12
"""The members of a union are spread over sets of about this size, which grow without pauses."""
_FIRST_COUNT: Final = 64
_GROWTH: Final = 16
"""Of the samples of an intersection with LIMIT, each of which costs two round trips."""


def has_excerpts(spec: CommandSpec) -> bool:
    """Tell whether `Excerpts` knows what a command reads."""
    return spec.group in _READ_TYPES or spec.find_patterns is not None or spec.name == b"COPY"


class Excerpts:
    """Adds small values and excerpts to `copied`, on which `command` has the original's effect."""

    def __init__(
        self,
        database: int,
        spec: CommandSpec,
        command: list[bytes],
        copied: CopiedValues,
        ask: Ask,
        execute: Execute,
        fiber: Fiber,
    ) -> None:
        self.command = [*command]
        self.result: Result = None
        """The result of the command, if fetching has already found it."""
        self.writes: list[list[bytes]] = []
        """With `result`, the commands that have its effect."""
        self._database = database
        self._spec = spec
        self._copied = copied
        self._ask_in = ask
        self._execute = execute
        self._has_foreseen = False
        self._sort_reads: SortReads | None = None
        self._fiber = fiber
        self._types: dict[bytes, str] = {}
        self._counts: dict[bytes, int] = {}
        self._large: dict[bytes, None] = {}
        """The keys of the current `fetch` that have neither a copy nor an excerpt."""

    def fetch(self, wanted: list[tuple[int, bytes]]) -> list[tuple[int, bytes]]:
        """Fetch keys of one database, at first the named ones. Return those to be copied whole.

        Raises CommandError if that is the command's result.
        """
        self._database = wanted[0][0]
        is_first = not self._types
        self._large = {}
        is_by_pattern = self._spec.find_patterns is not None and not is_first
        for at in range(0, len(wanted), _KEYS_PER_ROUND):
            keys = [key for _, key in wanted[at : at + _KEYS_PER_ROUND]]
            if is_by_pattern:
                self._of_patterns(keys)
            else:
                self._peek(keys)
        if is_first and self._spec.find_patterns is not None:
            self._convert()
        if not self._large:
            return []
        if self._spec.find_patterns is not None:
            self._of_sort()
        elif self._spec.name == b"COPY":
            self._omit_all_but([self.command[1]] if is_first and self._may_copy() else [])
        else:
            self._of_sources()
        return [(self._database, key) for key in self._large]

    def foreseen(self, now_ms: int, count_max: int) -> list[tuple[int, bytes]]:
        """After the first `fetch`, return further keys that a SORT is certain to look up.

        Without them it would have to run once just to find them missing. The search stops beyond
        `count_max` keys. If their strings decide the reply, it fetches them and sets `result`.
        """
        if self._has_foreseen or self._spec.find_patterns is None:
            return []
        self._has_foreseen = True
        try:
            reads = self._reads()
        except CommandError:
            return []
        names: dict[bytes, None] = {}
        source, _ = self._copied.peek(self._database, self.command[1], now_ms)
        is_decided = reads.needs_only_strings(source)
        for keys in reads.keys_for(source):
            for key in keys:
                if is_decided or key not in self._types:
                    names[key] = None
            self._fiber.spend(len(keys))
            if len(names) > count_max:
                break
        if not is_decided or self._copied.count + len(names) > count_max:
            return [(self._database, key) for key in names]
        wanted = [*names]
        for at in range(0, len(wanted), _KEYS_PER_ROUND):
            self._of_patterns(wanted[at : at + _KEYS_PER_ROUND])
        try:
            self.result = self._fiber.finish(reads.result(source, self._copied.strings))
        except CommandError as error:
            self.result = error.line
        return []

    def _ask(self, commands: Iterable[list[bytes]]) -> list[Any]:
        return self._ask_in(self._database, commands)

    def _peek(self, keys: list[bytes]) -> None:
        names, name = [PEEK, b"TYPE"], self._spec.name
        if name[1:].startswith((b"INTER", b"DIFF")) or name.startswith(b"SUNION"):
            names.append(name[:1] + b"CARD")  # which saves `_sizes` a round trip
        found = self._ask([each, key] for key in keys for each in names)
        for at, key in enumerate(keys):
            answers = found[len(names) * at : len(names) * (at + 1)]
            self._types[key] = answers[1]
            if isinstance(answers[-1], int):
                self._counts[key] = answers[-1]
            if self._types[key] == TYPE_NONE:  # a leader with a wrong clock declines every PEEK
                self._copied.add(self._database, key, None, -1)
            elif not self._copied.add_peeked(self._database, key, answers[0]):
                self._large[key] = None
            self._fiber.spend(16)

    def _array(self, reply: Any) -> list[Any]:  # noqa: ANN401 - from the wire
        """Return the elements of a reply to a valid read, which count as copied bytes."""
        if not isinstance(reply, list):
            raise ScriptStopped(TOO_LARGE)
        for begin in range(0, len(reply), STEPS_PER_SLICE):
            end, size_bytes = min(begin + STEPS_PER_SLICE, len(reply)), 0
            for at in range(begin, end):
                each = reply[at]
                size_bytes += len(each) if isinstance(each, bytes) else 0
            self._copied.reserve(size_bytes)
            self._fiber.spend(end - begin)
        return reply[1:] if reply and isinstance(reply[0], str) else reply

    def _put(self, key: bytes, members: list[Any], values: list[Any]) -> None:
        """Make an excerpt of the members whose value or score is not None."""
        self._large.pop(key, None)
        build = partial(_built, self._fiber, self._types[key], members, values)
        self._copied.add_built(self._database, key, build)

    def _omit_all_but(self, keys: list[bytes]) -> None:
        kept = {*keys}
        for key in [key for key in self._large if key not in kept]:
            self._put(key, [], [])

    def _look_up(self, keys: list[bytes], members: list[bytes]) -> list[list[Any]]:
        """Return for each set or sorted set the score of each member, or None."""
        pages = [*pages_of(members)]
        names = [b"SMISMEMBER" if self._types[key] == _SET else b"ZMSCORE" for key in keys]
        replies = iter(self._ask(_lookups(names, keys, pages)))
        found: list[list[Any]] = []
        for name in names:
            scores: list[Any] = []
            for _ in pages:
                page = self._array(next(replies))
                scores += page if name == b"ZMSCORE" else [each or None for each in page]
            found.append(scores)
        return found

    def _of_sources(self) -> None:
        spec, name = self._spec, self._spec.name
        positions = [*spec.key_positions(self.command)]
        if spec.access is Access.READ_FIRST:
            positions = [1]
        elif name.endswith(b"STORE") or name == b"BITOP":
            positions.remove(min(positions))
        sources = [self.command[at] for at in positions]
        types = (TYPE_NONE, *_READ_TYPES[spec.group])
        self._omit_all_but([key for key in sources if self._types[key] in types])
        if not self._large:
            return
        if spec.group == "hyperloglog":
            self._of_counters()
        elif any(self._types[key] not in types for key in sources) or self._is_invalid():
            self._omit_all_but([])
        elif name[1:].startswith(b"INTER"):
            self._of_intersection(sources, positions[0])
        elif name[1:].startswith(b"DIFF"):
            self._of_difference(sources)
        elif name.startswith(b"SUNION"):
            self._of_union(sources)
        elif name == b"ZRANGESTORE":
            self._of_range(sources[0])
        elif spec.group == "geo":
            self._of_area(sources[0])

    def _is_invalid(self) -> bool:
        """Tell whether the command fails even without keys, and so whatever their members are."""
        if self._spec.group == "geo" or (self._spec.first_key, self._spec.last_key) == (1, -1):
            return False  # `SearchedArea` checks the options, or there are none
        overlay = Overlay(self._copied.empty(), 0, 0, self._fiber)
        overlay.follow_level(FEATURE_LEVEL)  # which knows all options
        try:
            result = overlay.execute_on_clones(self._database, self._spec, self.command)
            return is_error(overlay.whole(result))
        finally:
            overlay.close()

    def _of_counters(self) -> None:
        """Leave out the strings that are no HyperLogLog. An empty one has the same error."""
        keys = [*self._large]
        heads = self._ask([b"GETRANGE", key, b"0", b"3"] for key in keys)
        self._omit_all_but([key for at, key in enumerate(keys) if heads[at] == EMPTY[:4]])

    # Sets -------------------------------------------------------------------------------------

    def _sizes(self, keys: list[bytes]) -> list[int]:
        sets = [key for key in keys if key not in self._counts]  # among sorted sets
        self._counts.update(zip(sets, self._ask([b"SCARD", key] for key in sets), strict=True))
        return [self._counts[key] for key in keys]

    def _members(self, key: bytes, count: int = 0) -> list[bytes]:
        """Return so many different members, or with 0 all."""
        if self._types[key] != _SET:
            return self._array(self._ask([[b"ZRANGE", key, b"0", b"%d" % (count - 1)]])[0])
        if count:
            return self._array(self._ask([[b"SRANDMEMBER", key, b"%d" % count]])[0])
        members: list[bytes] = []
        for page in self._pages_of_sets([key]):
            members += page
        return members

    def _pages_of_sets(self, keys: list[bytes]) -> Iterator[list[bytes]]:
        """Yield the members of some sets, one set after the other."""
        names = [b"SMEMBERS" if size <= _LISTED_MAX else EXACT_DUMP for size in self._sizes(keys)]
        for reply in self._ask([names[at], key] for at, key in enumerate(keys)):
            if not isinstance(reply, bytes):
                yield from pages_of(self._array(reply))
                continue
            self._copied.reserve(len(reply))
            for part in self._fiber.finish(load_incrementally(reply, _PART_BYTES)):
                assert isinstance(part, SetData), "the key is locked"
                yield part.members
                self._fiber.spend(2 * len(part.members))

    def _of_union(self, sources: list[bytes]) -> None:
        """Find the result of SUNION or SUNIONSTORE. Some source is large, so it is not empty."""
        keys = [key for key in dict.fromkeys(sources) if self._types[key] == _SET]
        seen: list[set[bytes]] = [set() for _ in range(1 + sum(self._sizes(keys)) // _SEEN_COUNT)]
        union: list[Any] = [SET]
        for page in self._pages_of_sets(keys):
            for member in page:
                similar = seen[hash(member) % len(seen) if len(seen) > 1 else 0]
                count = len(similar)
                similar.add(member)
                if len(similar) > count:
                    union.append(member)
            self._fiber.spend(len(page))
        while seen:
            self._fiber.spend(len(seen.pop()) // 4)
        self._large, self.result = {}, union
        if self._spec.is_write:
            self.result = count = len(union) - 1
            parts = map(SetData, pages_of(islice(union, 1, None)))
            payload = self._fiber.finish(dump_incrementally(count, parts))
            self.writes = as_one_command([restoring(self.command[1], payload, 0)], [b"sunionstore"])

    def _samples(self, key: bytes, limit: int) -> Iterator[list[bytes]]:
        """Yield ever more members if there is a limit, and at last all."""
        count = max(_FIRST_COUNT, limit)
        while limit and _SIZE_RATIO_MIN * count < self._counts[key]:
            yield self._members(key, count)
            count *= _GROWTH
        yield self._members(key)

    def _of_difference(self, sources: list[bytes]) -> None:
        if sources[0] in sources[1:]:
            self._omit_all_but([])
            return
        sizes = self._sizes(sources)
        larger = {key for at, key in enumerate(sources) if sizes[at] > _SIZE_RATIO_MIN * sizes[0]}
        keys = [key for key in self._large if key in larger]
        if keys:
            members = self._members(sources[0])
            for at, scores in enumerate(self._look_up(keys, members)):
                self._put(keys[at], members, scores)

    def _of_intersection(self, sources: list[bytes], first: int) -> None:
        """Reduce all sources to their common members."""
        sizes, options = self._sizes(sources), self.command[first + len(sources) :]
        is_counted, is_listed = self._spec.name.endswith(b"CARD"), self._spec.name == b"SINTER"
        limit = (parse_integer(options[-1]) or 0) if is_counted and options else 0
        saves_work = limit or is_listed or self._spec.name == b"SINTERCARD"
        if not saves_work and max(sizes) <= _SIZE_RATIO_MIN * min(sizes):
            return
        order = sorted(range(len(sources)), key=sizes.__getitem__)
        keys = [*dict.fromkeys([sources[at] for at in order])]
        needs_scores = self._types[keys[0]] == _ZSET and not is_counted
        common: list[bytes] = []
        columns: list[list[Any]] = []
        for members in self._samples(keys[0], limit):
            common, columns = [], [] if is_counted or is_listed else [[] for _ in keys]
            found = self._look_up(keys if needs_scores else keys[1:], members)
            if not needs_scores:
                found.insert(0, [1.0] * len(members))
            for at, member in enumerate(members):
                if all(scores[at] is not None for scores in found):
                    common.append(member)
                    for number, column in enumerate(columns):
                        column.append(found[number][at])
                self._fiber.spend(len(keys))
            if len(common) >= limit:
                break
        if is_counted or is_listed:
            self.result = [SET, *common] if is_listed else min(len(common), limit or len(common))
            self._large = {}
            return
        for at, key in enumerate(keys):
            if self._types[key] != TYPE_NONE:
                self._put(key, common, columns[at])
        _reorder(self.command, first, order)

    # Ranges -----------------------------------------------------------------------------------

    def _of_range(self, key: bytes) -> None:
        options = [word.upper() for word in self.command[5:]]
        with_scores = [] if b"BYLEX" in options else [b"WITHSCORES"]
        reply = self._ask([[b"ZRANGE", *self.command[2:5], *with_scores, *options]])[0]
        if isinstance(reply, str):
            raise CommandError(reply)
        found = self._array(reply)
        if with_scores:
            self._put(key, found[::2], found[1::2])
        else:
            self._put(key, found, self._look_up([key], found)[0])
        # The kind and the direction of the range decide how a score of -0 is stored.
        whole = [b"0", b"-1"]
        if b"BYSCORE" in options or b"BYLEX" in options:
            whole = [b"+inf", b"-inf"] if b"REV" in options else [b"-inf", b"+inf"]
            whole.append(b"BYSCORE")
        self.command[3:] = [*whole, b"REV"] if b"REV" in options else whole

    def _of_area(self, key: bytes) -> None:
        """Fetch the cells around the shape. A plain search would round distances differently."""
        members = self.command[2:]  # the center may be among them
        scores = self._look_up([key], members)[0]
        area = SearchedArea(self.command, _sorted_set(self._fiber, members, scores))
        reads = [
            [b"ZRANGEBYSCORE", key, b"%d" % low, b"(%d" % high, b"WITHSCORES"]
            for low, high in area.cells
        ]
        missing = area.enough
        for pairs in self._pages(reads) if missing else map(self._array, self._ask(reads)):
            members += pairs[::2]
            scores += pairs[1::2]
            if missing:
                for score in pairs[1::2]:
                    missing -= area.has(score)
                    self._fiber.spend(16)
                if missing <= 0:
                    break
        self._put(key, members, scores)

    def _pages(self, reads: list[list[bytes]]) -> Iterator[list[Any]]:
        firsts = self._ask([*read, b"LIMIT", b"0", b"%d" % _FIRST_COUNT] for read in reads)
        for at, read in enumerate(reads):
            pairs, offset, count = self._array(firsts[at]), 0, _FIRST_COUNT
            yield pairs
            while len(pairs) == 2 * count:
                offset, count = offset + count, 4 * count
                limit = b"LIMIT", b"%d" % offset, b"%d" % count
                pairs = self._array(self._ask([[*read, *limit]])[0])
                yield pairs

    # Keys -------------------------------------------------------------------------------------

    def _may_copy(self) -> bool:
        """Return False if a COPY to another database is invalid, or its destination is taken."""
        if self._is_invalid():
            return False
        options = [word.upper() for word in self.command[3:]]
        target = parse_integer(options[-1]) if options else None
        if b"REPLACE" in options or target is None:
            return True
        return not self._ask_in(target, [[b"EXISTS", self.command[2]]])[0]

    def _reads(self) -> SortReads:
        """Return what the SORT reads. Raises CommandError if its options are invalid."""
        if self._sort_reads is None:
            self._sort_reads = SortReads(self.command)
        return self._sort_reads

    def _convert(self) -> None:
        """Have a SORT change the encoding of a sorted set, which its copy would not pass on.

        The command for that locks the whole group, so other types are spared it.
        """
        key = self.command[1]
        if self._types[key] == _ZSET and has_valid_options(self.command):
            self._ask([converting(b"SORT_RO", key)])

    def _of_patterns(self, keys: list[bytes]) -> None:
        """Fetch the strings and the fields that the patterns of a SORT refer to."""
        reads, copied, database = self._reads(), self._copied, self._database
        names = [key for key in keys if reads.may_get(key)] if reads.fields else keys
        if names:
            mget = [b"MGET", *names]
            for at, text in enumerate(self._array(self._execute(database, _MGET, mget))):
                copied.strings[names[at]] = text
        if reads.fields:
            hashes = [k for k in keys if copied.strings.setdefault(k, None) is None]
            hashes = [key for key in hashes if reads.may_get_fields(key)]
            for at, reply in enumerate(self._ask([b"HMGET", key, *reads.fields] for key in hashes)):
                if reply != WRONG_TYPE:
                    del copied.strings[hashes[at]]
                    self._types[hashes[at]] = _HASH
                    self._put(hashes[at], reads.fields, self._array(reply))

    def _of_sort(self) -> None:
        """Reduce the large values of the keys that a SORT names. Its patterns may name them too."""
        reads, source = self._reads(), self.command[1]
        hashes = [key for key in self._large if reads.fields and self._types[key] == _HASH]
        for at, reply in enumerate(self._ask([b"HMGET", key, *reads.fields] for key in hashes)):
            self._put(hashes[at], reads.fields, self._array(reply))
        kept = [k for k in self._large if self._types[k] == _STRING and reads.may_get(k)]
        if source in self._large and self._types[source] in (_LIST, _SET, _ZSET):
            read = reads.unsorted_range(is_set=self._types[source] == _SET)
            if read:
                elements, self._types[source] = self._array(self._ask([read])[0]), _LIST
                self._put(source, elements, elements)
                self.command.extend([b"ASC", b"LIMIT", b"0", b"-1"])
                self._sort_reads = None
            kept.append(source)
        self._omit_all_but(kept)


def _lookups(
    names: list[bytes], keys: list[bytes], pages: list[list[bytes]]
) -> Iterator[list[bytes]]:
    for at, key in enumerate(keys):
        for page in pages:
            yield [names[at], key, *page]


def _reorder(command: list[bytes], first: int, order: list[int]) -> None:
    """Arrange sources and weights. Scores are added by the sources' sizes, which excerpts hide."""
    count = len(order)
    weights = [
        at + 1 for at in range(first + count, len(command)) if command[at].upper() == b"WEIGHTS"
    ]
    for begin in [first, *weights]:
        words = command[begin : begin + count]
        if begin == first or (len(words) == count and None not in map(parse_double, words)):
            command[begin : begin + count] = [words[at] for at in order]


def _sorted_set(fiber: Fiber, members: list[Any], scores: list[Any]) -> SortedSet:
    table, value = Table(), SortedSet()
    for at, score in enumerate(scores):
        if score is not None:
            table.put(members[at], score)
        fiber.spend(2)
    fiber.finish(value.adopt(table))
    return value


def _built(fiber: Fiber, kind: str, members: list[Any], values: list[Any]) -> Value:
    """Return an excerpt. A hash stands for the types that none of these commands reads."""
    if kind == _STRING:
        return b""
    if kind == _ZSET:
        return _sorted_set(fiber, members, values)
    built = SetValue() if kind == _SET else ListValue() if kind == _LIST else HashValue()
    for at, value in enumerate(values):
        fiber.spend(2)
        if value is None:
            continue
        if isinstance(built, SetValue):
            built.add(members[at])
        elif isinstance(built, ListValue):
            built.push(members[at], at_left=False)
        else:
            built.put(members[at], value)
    return built
