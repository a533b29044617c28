"""Random lists of all commands on keys: types meet on the same keys, in several databases."""

import random
import zlib
from collections.abc import Sequence
from typing import Any

from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from rafter_kv.data.command_spec import CommandSpec, Routing
from rafter_kv.data.commands.table import DATA_COMMANDS
from tests.differential import (
    bitfields,
    bitmaps,
    dumping,
    geo,
    hashes,
    hyperloglog,
    large,
    lists,
    relocation,
    sets,
    sorted_set_algebra,
    sorted_set_ranges,
    sorted_sets,
    sorting,
    stream_groups,
    streams,
    strings,
    subsequences,
    waiting,
)

Command = tuple[bytes, ...]
Drawn = Sequence[bytes] | Sequence[Sequence[bytes]]
"""A command, or commands that belong together."""

CONTAINERS = {name.partition(b"|")[0] for name in DATA_COMMANDS if b"|" in name}
KEYS = (b"k1", b"k2", b"k3", b"k4", b"k5")
ABSENT = frozenset((b"none", b"nothing", b"absent"))
"""Keys that never exist, for commands whose replies would otherwise be random."""
WORDS = (
    b"", b"0", b"1", b"2", b"-1", b"3.5", b"x", b"a", b"b", b"-inf", b"(1", b"9223372036854775807",
    b"COUNT", b"limit", b"STORE", b"GET", b"ASC", b"WITHSCORES", b"*", b"HELP",
)  # fmt: skip

LEFT_OUT = (
    # Stored distances may differ from Redis's in the last digit, which later commands would show.
    {b"STOREDIST"},
    # Redis 7.0 sets ids that 7.2 refuses.
    {b"XSETID"},
    # Redis leaves open how elements of equal weight are ordered.
    {b"SORT", b"BY", b"ALPHA"},
    {b"SORT_RO", b"BY", b"ALPHA"},
)
"""Words that a command may not have together."""

WITH_DEADLINE = frozenset((b"EXPIRE", b"PEXPIRE", b"PSETEX", b"SETEX"))
LITTLE_TIME = (b"1", b"2")
"""With so little, a key may be gone for one server and not yet for the other."""

ESTIMATES = frozenset((b"PFADD", b"PFCOUNT", b"PFMERGE"))
CHANGING_PARTS = frozenset((b"APPEND", b"BITFIELD", b"BITOP", b"SETBIT", b"SETRANGE"))
"""What these make of a HyperLogLog is refused by one server sooner than by the other."""

LONGER_SINCE_7_2 = frozenset((b"ZRANK", b"ZREVRANK"))
"""Commands of which Redis 7.0 takes fewer words."""


REDIS_VERSION = "7.2.0"
"""Commands of later versions have tests of their own."""
OF_THE_SERVER = frozenset((b"MEMORY|USAGE", *(name for name in DATA_COMMANDS if b"RAFTER" in name)))
"""Commands that tell how a server keeps its keys, or that Redis does not have."""


def _takes_any_words(spec: CommandSpec) -> bool:
    """Tell whether the reply comes at once, and follows from the commands before it."""
    varies = "nondeterministic_output" in spec.tips
    waits = spec.routing in {Routing.WAIT, Routing.CURSOR}
    is_newer = spec.since > REDIS_VERSION
    return not (varies or waits or is_newer or spec.name in LONGER_SINCE_7_2 | OF_THE_SERVER)


ANY_WORDS = st.sampled_from(
    [(name, abs(spec.arity)) for name, spec in DATA_COMMANDS.items() if _takes_any_words(spec)]
).flatmap(
    lambda named: st.lists(
        st.sampled_from((*KEYS, *KEYS, *WORDS)), min_size=named[1] - 1, max_size=named[1] + 2
    ).map(lambda words: (*named[0].split(b"|"), *words[named[0].count(b"|") :]))
)
"""Commands with words that mean nothing to most of them, so that no command is left out."""

DATABASE = st.sampled_from([b"0", b"1", b"2", b"15"])
AMONG_DATABASES = st.one_of(
    relocation.COMMAND,
    relocation.COMMAND,
    st.tuples(st.just(b"SELECT"), DATABASE),
    st.tuples(st.just(b"MOVE"), st.sampled_from(KEYS), DATABASE),
    st.tuples(st.just(b"SWAPDB"), DATABASE, st.one_of(DATABASE, st.sampled_from([b"16", b"x"]))),
    # All keys in one call: cursors are those of the server.
    st.just((b"SCAN", b"0", b"COUNT", b"1000")),
    st.sampled_from([b"hash", b"x"]).map(
        lambda kind: (b"SCAN", b"0", b"TYPE", kind, b"COUNT", b"1000")
    ),
)

LCS = st.tuples(st.sampled_from(KEYS), st.sampled_from(KEYS), subsequences.OPTIONS).map(
    lambda parts: (b"LCS", *parts[:2], *parts[2])
)
PLACES = st.tuples(geo.PLACE, st.sampled_from(geo.MEMBERS)).map(
    lambda parts: (b"GEOADD", b"g", *parts[0], parts[1])
)

FAMILIES = (
    strings.SETS,
    strings.RANGES,
    strings.COUNTERS,
    strings.WHOLE_KEYS,
    strings.DEADLINES,
    hashes.COMMAND,
    lists.COMMAND,
    sets.COMMAND,
    sorted_sets.COMMAND,
    st.one_of(sorted_sets.ADD, sorted_set_ranges.BY_RANK, sorted_set_ranges.BY_SCORE),
    st.one_of(sorted_sets.ADD, sorted_set_algebra.command()),
    bitmaps.COMMAND,
    bitfields.COMMAND,
    st.one_of(PLACES, geo.COMMAND),
    hyperloglog.COMMAND,
    large.COMMAND,
    st.one_of(dumping.RESTORE, dumping.ABSOLUTE, dumping.OTHER),
    LCS,
    waiting.COMMAND,
    st.one_of(st.just(sorting.MADE), *[sorting.COMMAND] * 5),
    st.one_of(st.just(streams.ENTRIES), *[streams.COMMAND] * 5),
    st.one_of(st.just(stream_groups.BEGIN), *[stream_groups.COMMANDS] * 5),
)
"""Strategies of commands, or of lists of commands that belong together."""


def _on_shared_keys(command: Sequence[bytes], shift: int) -> Command:
    """Put some of `KEYS` in the place of the keys that tests of one type have."""
    words = list(command)
    name = words[0].upper()
    if name in CONTAINERS and len(words) > 1:
        name += b"|" + words[1].upper()
    spec = DATA_COMMANDS.get(name)
    if spec is not None and spec.accepts(len(words)):
        for at in spec.key_positions(words):
            key = words[at] if at < len(words) else b"none"
            # An underscore marks a weight for SORT, which finds it by its name.
            if key not in ABSENT and key not in KEYS and b"_" not in key:
                words[at] = KEYS[(zlib.crc32(key) + shift) % len(KEYS)]
    return tuple(words)


def _is_left_out(command: Sequence[bytes]) -> bool:
    words = {word.upper() for word in command}
    if command[0].upper() in WITH_DEADLINE and len(command) > 2 and command[2] in LITTLE_TIME:
        return True
    return any(together <= words for together in LEFT_OUT)


def _behind_consumers(commands: Sequence[Command], at: int) -> int:
    """Go on to where no consumers are made, without which a group would differ from Redis 7.0."""
    while at < len(commands) and commands[at][1:2] == (b"CREATECONSUMER",):
        at += 1
    return at


def _keeps_parts(command: Command) -> bool:
    return command[0].upper() not in CHANGING_PARTS


def _without_caching(command: Command) -> Command:
    """Name the only key of a PFCOUNT twice: Redis would write the estimate into its value."""
    return (*command, command[1]) if command[0] == b"PFCOUNT" and len(command) == 2 else command


def _several(drawn: Drawn) -> Sequence[Sequence[bytes]]:
    """Return the commands of a list, or one command as a list."""
    return [drawn] if isinstance(drawn[0], bytes) else drawn  # type: ignore[list-item,return-value]


COMMANDS_OF_FAMILY = 150
FAMILIES_OF_LIST = 3
TRANSACTIONS_OF_LIST = 3
CHANGING_UNNOTICED = frozenset((b"XACK", b"XAUTOCLAIM", b"XCLAIM", b"XREADGROUP", b"FAIL"))
"""What these change counts for WATCH here, and not in Redis; FAIL is an option of BITFIELD."""
COMMANDS_OF_TRANSACTION = 8
LENGTHS = (10, 60)


class Commands:
    """Lists of commands, out of some that hypothesis draws of each family.

    Drawn as lists, long commands would be rare: an example of hypothesis has a bounded size.
    """

    def __init__(self, number: int) -> None:
        """`number` is the seed: equal ones make equal lists."""
        self._chance = random.Random(number)
        self._families = [draw(family, COMMANDS_OF_FAMILY, number) for family in FAMILIES]
        self._others = [
            draw(family, COMMANDS_OF_FAMILY, number)
            for family in (AMONG_DATABASES, strings.DEADLINES, ANY_WORDS)
        ]

    def next_list(self) -> list[Command]:
        """Make a list, mostly of few families: a command is tested best by others of its kind."""
        chance = self._chance
        main = chance.sample(self._families, chance.randint(1, FAMILIES_OF_LIST))
        families = [*main * (12 // len(main)), *self._others]
        shift = chance.randrange(len(KEYS))
        made = [
            _on_shared_keys(command, shift)
            for _ in range(chance.randint(*LENGTHS))
            for command in _several(chance.choice(chance.choice(families)))
            if not _is_left_out(command)
        ]
        names = {command[0].upper() for command in made}
        if not names.isdisjoint(ESTIMATES):
            made = [*map(_without_caching, filter(_keeps_parts, made))]
        return self._with_transactions(made)

    def _with_transactions(self, commands: list[Command]) -> list[Command]:
        """Put some of the commands between MULTI and EXEC, perhaps with a watched key."""
        chance, at = self._chance, 0
        words = {word.upper() for command in commands for word in command}
        may_watch = words.isdisjoint(CHANGING_UNNOTICED)
        for _ in range(chance.randint(0, TRANSACTIONS_OF_LIST)):
            first = _behind_consumers(commands, at + chance.randint(0, len(commands) // 2))
            last = _behind_consumers(commands, first + chance.randint(0, COMMANDS_OF_TRANSACTION))
            if last > len(commands):
                break
            watch = [(b"WATCH", chance.choice(KEYS))] * chance.randint(0, may_watch)
            before = chance.randint(at, first)  # what is between may change the key
            commands = [
                *commands[:before], *watch, *commands[before:first], (b"MULTI",),
                *commands[first:last], (b"EXEC",), *commands[last:],
            ]  # fmt: skip
            at = last + len(watch) + 2
        return commands


def draw(strategy: st.SearchStrategy[Any], count: int, number: int) -> list[Any]:
    """Return up to `count` different examples of a strategy; equal seeds draw equal ones."""
    drawn = []

    @seed(number)
    @settings(
        max_examples=count,
        database=None,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(strategy)
    def take(example: Any) -> None:
        drawn.append(example)

    take()
    return drawn
