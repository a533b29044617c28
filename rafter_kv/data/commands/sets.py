"""Set commands."""

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import PICK_COST, pages_of
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.arguments import (
    INTEGER_MAX,
    integer_at_least,
    random_repeats,
    require_integer,
)
from rafter_kv.data.commands.declare import (
    COUNTED,
    EACH,
    GROW,
    GROW_FAST,
    LOOKED_UP,
    NONE,
    READ,
    READ_FAST,
    TWO,
    VARIES,
    VARIES_IN_ORDER,
    WRITE_FAST,
    counted_keys,
    data_commands,
)
from rafter_kv.data.commands.long_commands import (
    REPEATED_MAX,
    count_pages,
    incremental,
    put_members,
    random_members,
    read_members,
    remove_members,
    reply_of_pages,
    run_inline,
    too_many_repeats,
)
from rafter_kv.data.commands.long_replies import reply_of
from rafter_kv.data.commands.member_scan import parse_cursor, scan_members
from rafter_kv.data.growth_rules import Part, Repeats, Stores
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.packed_array import OF_TABLE
from rafter_kv.data.values.packed_collection import are_few, pack_items
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.table import Lookup, Table
from rafter_kv.results import (
    NOT_POSITIVE,
    OUT_OF_RANGE,
    SET,
    SYNTAX_ERROR,
    TOO_FEW_KEYS,
    WRONG_TYPE,
    Arguments,
    CommandError,
    PagedArray,
    Result,
    word_at,
)

_PER_MEMBER: Final = "O(N) where N is the number of members given."
_PER_SIZE: Final = "O(N) where N is the size of the set."
_PER_CHOSEN: Final = "O(N) where N is the number of members returned."
_PER_SMALLEST: Final = "O(N*M) where N is the size of the smallest set and M is the number of sets."
_PER_SIZES: Final = "O(N) where N is the number of members of all sets."

command: Final = data_commands(group="set")


def _as_set(value: Value | None) -> SetValue | None:
    if value is None or isinstance(value, SetValue):
        return value
    raise CommandError(WRONG_TYPE)


def _read(keyspace: KeySpace, key: bytes, now_ms: int) -> SetValue | None:
    return _as_set(keyspace.read(key, now_ms))


def _take(keyspace: KeySpace, key: bytes, now_ms: int) -> SetValue | None:
    return _as_set(keyspace.take(key, now_ms))


@command(b"SADD", -3, GROW_FAST, "1.0.0", "Adds members to a set.", _PER_MEMBER, division=COUNTED,
         access=Access.WRITE, traits=Trait.DEFERRABLE)  # fmt: skip
def sadd(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SADD key member [member ...]."""
    members = _take(keyspace, arguments[1], now_ms)
    if members is None:
        if keyspace.packs_at_once and are_few(arguments, 2):
            items: list[object] = [1, *dict.fromkeys(arguments[2:])]
            keyspace.put(arguments[1], pack_items(items, OF_TABLE), b"sadd")
            return len(items) - 1
        members = SetValue()
    return put_members(keyspace, arguments, members, _add, b"sadd")


def _add(members: SetValue, arguments: Arguments, begin: int, end: int) -> int:
    added = 0
    for at in range(begin, end):
        added += members.add(word_at(arguments, at))
    return added


@command(b"SREM", -3, WRITE_FAST, "1.0.0",
         "Removes members from a set, and the set if none remain.", _PER_MEMBER, division=COUNTED,
         access=Access.WRITE, traits=Trait.NO_OP_IF_ZERO)  # fmt: skip
def srem(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SREM key member [member ...]."""
    members = _take(keyspace, arguments[1], now_ms)
    if members is None:
        return 0
    return remove_members(keyspace, arguments, members, b"srem")


@command(b"SISMEMBER", 3, READ_FAST, "1.0.0", "Checks whether a set contains a member.",
         access=Access.METADATA, traits=Trait.PLAIN_READ)  # fmt: skip
def sismember(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SISMEMBER key member."""
    members = _read(keyspace, arguments[1], now_ms)
    return int(members is not None and members.has(arguments[2]))


@command(b"SMISMEMBER", -3, READ_FAST, "6.2.0", "Checks which of the given members a set contains.",
         _PER_MEMBER, division=LOOKED_UP, traits=Trait.PLAIN_READ)  # fmt: skip
def smismember(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SMISMEMBER key member [member ...]."""
    return read_members(_read(keyspace, arguments[1], now_ms), arguments, now_ms)


@command(b"SCARD", 2, READ_FAST, "1.0.0", "Returns the number of members of a set.",
         access=Access.METADATA, traits=Trait.PLAIN_READ)  # fmt: skip
def scard(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SCARD key."""
    members = _read(keyspace, arguments[1], now_ms)
    return 0 if members is None else len(members)


@command(b"SMEMBERS", 2, READ, "1.0.0", "Returns all members of a set.", _PER_SIZE,
         tips=VARIES_IN_ORDER, traits=Trait.PLAIN_READ)  # fmt: skip
def smembers(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SMEMBERS key."""
    members = _read(keyspace, arguments[1], now_ms)
    if members is None:
        return [SET]
    return reply_of(members, SET, len(members), members.table.members())


@command(b"SPOP", -2, WRITE_FAST, "1.0.0", "Pops random members from a set.", _PER_CHOSEN,
         tips=VARIES, traits=Trait.TAKES_VALUE | Trait.REMOVES)  # fmt: skip
def spop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SPOP key [count]. Removes members at random, the same at all replicas."""
    if len(arguments) > 3:
        return SYNTAX_ERROR
    count = integer_at_least(arguments[2], 0, NOT_POSITIVE) if len(arguments) == 3 else 1
    key = arguments[1]
    members = _take(keyspace, key, now_ms)
    if members is None or not count:
        return [SET] if len(arguments) == 3 else None
    below = keyspace.rng_for_write().below
    if len(arguments) == 3:
        return run_inline(_pop(keyspace, key, members, members.table.sample(count, below)))
    member = members.table.pick(below)
    members.remove(member)
    keyspace.changed(key, members, b"spop")
    return member


def _pop(
    keyspace: KeySpace, key: bytes, members: SetValue, chosen: Iterator[list[bytes]]
) -> Incremental[Result]:
    popped = PagedArray(SET)
    for page in chosen:
        popped.add_page(page)
        yield PICK_COST * len(page) or STEPS_PER_SLICE
    if popped.count == len(members):
        keyspace.notify(b"spop", key)
        keyspace.remove(key)
        return popped.result()
    yield from members.remove_all(chain.from_iterable(popped.pages()))
    keyspace.changed(key, members, b"spop")
    return popped.result()


@command(b"SRANDMEMBER", -2, READ, "1.0.0", "Returns random members of a set.", _PER_CHOSEN,
         tips=VARIES, differs="A negative count returns at most 1,048,576 members.",
         growth=Repeats(random_repeats))  # fmt: skip
def srandmember(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SRANDMEMBER key [count]. A negative count may return a member several times."""
    rng = keyspace.rng_for_read()
    if len(arguments) == 2:
        members = _read(keyspace, arguments[1], now_ms)
        return None if members is None else members.table.pick(rng.below)
    if len(arguments) > 3:
        return SYNTAX_ERROR
    count = require_integer(arguments[2])
    if count < -INTEGER_MAX:
        return f"{OUT_OF_RANGE}, value must between {-INTEGER_MAX} and {INTEGER_MAX}"
    if count < -REPEATED_MAX:
        return too_many_repeats(keyspace)
    members = _read(keyspace, arguments[1], now_ms)
    return [] if members is None else random_members(members, count, rng)


@command(b"SSCAN", -3, READ, "2.8.0", "Iterates over the members of a set.", "O(1) for every call.",
         tips=VARIES, first_glob=4)  # fmt: skip
def sscan(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SSCAN key cursor [MATCH pattern] [COUNT count]."""
    position = parse_cursor(arguments[2])
    members = _read(keyspace, arguments[1], now_ms)
    table = None if members is None else members.table
    return run_inline(scan_members(table, position, arguments[3:], lambda _, found: [*found]))


@command(b"SMOVE", 4, WRITE_FAST, "1.0.0", "Moves a member from one set to another.", positions=TWO,
         access=Access.MOVE)  # fmt: skip
def smove(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SMOVE source destination member."""
    _, source_key, destination_key, member = arguments
    source_value = keyspace.take(source_key, now_ms)
    if source_value is None:
        return 0
    destination = _take(keyspace, destination_key, now_ms)
    source = _as_set(source_value)
    assert source is not None, "the key is there"
    if source_key == destination_key:
        return int(source.has(member))
    if not source.remove(member):
        return 0
    keyspace.changed(source_key, source, b"srem")
    if destination is None:
        destination = SetValue()
    if destination.add(member):
        keyspace.changed(destination_key, destination, b"sadd")
    return 1


# -- several sets


def _read_all(keyspace: KeySpace, keys: Sequence[bytes], now_ms: int) -> list[SetValue]:
    """Return the sets of keys, an empty one for a missing key."""
    return [_read(keyspace, key, now_ms) or SetValue() for key in keys]


def _combined(name: bytes, sets: list[SetValue]) -> Iterator[list[bytes]]:
    """Yield the result of a set operation in pages, which may be empty."""
    if name.startswith(b"SUNION"):
        seen, is_stored = Table(), name == b"SUNIONSTORE"  # storing drops repetitions anyway
        for each in sets:
            for page in pages_of(each.table.members()):
                yield page if is_stored else [member for member in page if seen.put(member, True)]
        yield from seen.discard()
        return
    is_shared = name.startswith(b"SINTER")
    if is_shared:
        sets = sorted(sets, key=len)
    others = [Lookup(other.table, len(sets[0])) for other in sets[1:]]
    for page in pages_of(sets[0].table.members(), len(sets)):
        kept = page
        for other in others:
            kept = [member for member in kept if (other.get(member) is not None) == is_shared]
        yield kept


@command(b"SINTER", -2, READ, "1.0.0", "Returns the intersection of sets.", _PER_SMALLEST,
         positions=EACH, tips=VARIES_IN_ORDER, traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"SUNION", -2, READ, "1.0.0", "Returns the union of sets.", _PER_SIZES, positions=EACH,
         tips=VARIES_IN_ORDER, traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"SDIFF", -2, READ, "1.0.0", "Returns the difference of sets.", _PER_SIZES, positions=EACH,
         tips=VARIES_IN_ORDER, traits=Trait.PLAIN_READ)  # fmt: skip
def combine(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SINTER, SUNION and SDIFF key [key ...]."""
    sets = _read_all(keyspace, arguments[1:], now_ms)
    sizes = [len(each) for each in sets]
    if arguments[0] == b"SUNION":
        cost = 2 * sum(sizes)
    else:
        cost = len(sets) * (min(sizes) if arguments[0] == b"SINTER" else sizes[0])
    return reply_of_pages(SET, _combined(arguments[0], sets), cost, sets)


@command(b"SINTERCARD", -3, (*READ, "movablekeys"), "7.0.0",
         "Returns the size of the intersection of sets.", _PER_SMALLEST, positions=NONE,
         find_keys=counted_keys(1), traits=Trait.PLAIN_READ)  # fmt: skip
def sintercard(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SINTERCARD numkeys key [key ...] [LIMIT limit]."""
    count = integer_at_least(arguments[1], 1, TOO_FEW_KEYS)
    if count > len(arguments) - 2:
        return "-ERR Number of keys can't be greater than number of args"
    limit = 0
    options = iter(arguments[2 + count :])
    for option in options:
        text = next(options, None)
        if text is None or option.upper() != b"LIMIT":
            return SYNTAX_ERROR
        limit = integer_at_least(text, 0, "-ERR LIMIT can't be negative")
    sets = _read_all(keyspace, arguments[2 : 2 + count], now_ms)
    return run_inline(count_pages(_combined(arguments[0], sets), limit))


@command(b"SINTERSTORE", -3, GROW, "1.0.0", "Stores the intersection of sets.", _PER_SMALLEST,
         positions=EACH, access=Access.WRITE_FIRST, growth=Stores(Part.INTERSECTION))  # fmt: skip
@command(b"SUNIONSTORE", -3, GROW, "1.0.0", "Stores the union of sets.", _PER_SIZES, positions=EACH,
         access=Access.WRITE_FIRST, growth=Stores(Part.UNION))  # fmt: skip
@command(b"SDIFFSTORE", -3, GROW, "1.0.0", "Stores the difference of sets.", _PER_SIZES,
         positions=EACH, access=Access.WRITE_FIRST, growth=Stores(Part.SELECTION))  # fmt: skip
@incremental
def combine_and_store(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """SINTERSTORE, SUNIONSTORE and SDIFFSTORE destination key [key ...]."""
    result, sets = SetValue(), _read_all(keyspace, arguments[2:], now_ms)
    result.table.reserve(max(map(len, sets)) if arguments[0] == b"SUNIONSTORE" else 0)
    for page in _combined(arguments[0], sets):
        for member in page:
            result.add(member)
        yield STEPS_PER_SLICE + len(page)
        if result.table.is_overfull:
            yield from result.settle()
    yield from result.settle()
    if len(result):
        keyspace.put(arguments[1], result, arguments[0].lower())
    else:
        keyspace.remove(arguments[1])
    return len(result)
