"""What a command returns: plain values that know nothing of the protocol they are sent in.

=============  =======================================================
value          meaning
=============  =======================================================
`bytes`      bulk string
`int`        integer
`None`       nil
`str`        a whole status or error line with its sign: `+OK`, `-ERR syntax error`
`list`       array
`dict`       map (a flat array in RESP2)
`float`      double (a bulk string in RESP2)
`bool`       boolean (an integer in RESP2)
=============  =======================================================

Links between nodes carry no maps. So an operation returns a list that begins with a mark:

===================  ===========================================================
marked list          meaning
===================  ===========================================================
`[MAP, k, v, …]`     map (a flat array in RESP2)
`[BY_KEY, k, v, …]`  map (an array of arrays of two in RESP2)
`[SET, m, …]`        set (an array in RESP2)
`[PAIRS, a, b, …]`   array of arrays of two (a flat array in RESP2)
`[NO_ARRAY]`         null (the null array in RESP2)
`[NUMBER, text]`     double in digits of its own (a bulk string in RESP2)
===================  ===========================================================

Long arrays are `Portions`, so that they can be made and sent in pieces.

The same values travel between shards and nodes by msgpack and lie in the sessions' cache, so a
`str` never holds anything that UTF-8 cannot encode.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from typing import Any, Final, TypeAlias, TypeVar

from rafter_core.long_bytes import Assembly
from rafter_core.sessions.session import ITEM_BYTES, StreamedResult, kept_bytes
from rafter_core.slices import STEPS_PER_SLICE

Result: TypeAlias = (
    "bytes | int | float | bool | str | list[Result] | dict[Result, Result] | Portions | None"
)

Value = TypeVar("Value")

Arguments: TypeAlias = Sequence[bytes]
"""A command with its canonical name at [0]. Owned by the caller; no operation changes it."""

OK: Final = "+OK"
TYPE_NONE: Final = "+none"

MAP: Final = "%"
SET: Final = "~"
PAIRS: Final = "="
BY_KEY: Final = ">"
NO_ARRAY: Final = "*"
NUMBER: Final = ","
PORTION: Final = "&"
"""Marks `[PORTION, mark, position, values]`, a piece of a long array on its way between nodes.

If the only one of the values is such a piece itself, it belongs to a long array within this one."""

_WHOLE_VALUES_MAX: Final = 8192

WRONG_TYPE: Final = "-WRONGTYPE Operation against a key holding the wrong kind of value"
SYNTAX_ERROR: Final = "-ERR syntax error"
NOT_AN_INTEGER: Final = "-ERR value is not an integer or out of range"
OUT_OF_RANGE: Final = "-ERR value is out of range"
NOT_POSITIVE: Final = "-ERR value is out of range, must be positive"
TOO_FEW_KEYS: Final = "-ERR numkeys should be greater than 0"
NO_SUCH_KEY: Final = "-ERR no such key"
NOT_A_FLOAT: Final = "-ERR value is not a valid float"
READ_ONLY: Final = "-READONLY You can't write against a read only replica."
INVALID_CURSOR: Final = "-ERR invalid cursor"
CROSS_SLOT: Final = "-CROSSSLOT Keys in request don't hash to the same slot"
OFFSET_OUT_OF_RANGE: Final = "-ERR offset is out of range"
INCREMENT_OVERFLOW: Final = "-ERR increment or decrement would overflow"
DECREMENT_OVERFLOW: Final = "-ERR decrement would overflow"
INCREMENT_NOT_FINITE: Final = "-ERR increment would produce NaN or Infinity"
STRING_TOO_LONG: Final = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)"
CHANGED: Final = "-CHANGED A watched key has changed, or may have"
"""The outcome of a transaction that was not executed for it. Clients are told null."""
OUT_OF_MEMORY: Final = "-OOM command not allowed when used memory > 'maxmemory'."
EXPIRE_NX_CONFLICT: Final = "-ERR NX and XX, GT or LT options at the same time are not compatible"
EXPIRE_GT_LT_CONFLICT: Final = "-ERR GT and LT options at the same time are not compatible"


class Portions(StreamedResult):
    """A long array that was not made yet: `lists` yields its values, some hundred at a time.

    `mark` says what kind of list it is, "" for an array. Only a command that changes nothing
    returns one, and what it was read from must not change until it is made. It is made once, by
    `lists` or by `whole`.
    """

    __slots__ = ("_source", "lists", "mark")

    def __init__(self, mark: str, lists: Iterator[list[Any]], source: object) -> None:
        self.mark = mark
        self.lists = lists
        self.kept_bytes = 0
        self._source = source

    def take_sources(self) -> list[object]:
        """Forget what it was made from, and return that: it may be large, and in no key any more.

        These are collections, which this module does not know. Call it when `lists` has ended.
        """
        source, self._source = self._source, None
        self.lists = iter(())
        return [source]

    def pieces_to_send(self) -> Iterator[tuple[int, list[Any]]]:
        """Yield what the list that stands for it has behind its mark: position and values.

        Where there are no values it has only taken time.
        """
        position = 0
        for values in self.lists:
            yield position, values
            position += len(values)

    def kept(self) -> Generator[int, None, Result]:
        """Make it in slices; return a result that stays as it is, whatever changes later."""
        return (yield from keep_in_slices(self.mark, self.lists))

    def whole(self) -> Result:
        """Return it as the list that shorter arrays are."""
        return finish(self.in_slices())

    def in_slices(self) -> Generator[int, None, Result]:
        """Do as `whole`, and yield after each slice how many steps it took."""
        result: list[Result] = [self.mark] if self.mark else []
        for values in self.lists:
            result += values
            yield max(1, len(values))
        return result


class LongList(Portions):
    """A long array that a write has returned, in short lists: it is kept until the client has it.

    `kept_bytes` is what `kept_bytes` says of the list that it stands for.
    """

    __slots__ = ("_parts",)

    def __init__(self, mark: str, parts: list[list[Any]], kept_bytes: int) -> None:
        super().__init__(mark, iter(parts), None)
        self._parts = parts
        self.kept_bytes = kept_bytes

    def again(self) -> LongList:
        """Return the same array, to be read once more."""
        return LongList(self.mark, self._parts, self.kept_bytes)

    def pieces(self) -> list[Any]:
        """Return the lists that it consists of, so that they can be freed one by one."""
        return [*self._parts]

    def parts(self) -> list[list[Any]]:
        """Return lists that together are the list that it stands for, mark included."""
        return [[self.mark], *self._parts] if self.mark else self._parts


class NestedList(LongList):
    """An array of a few values of which some are long arrays, as LMPOP returns it.

    The first value is none of these. A write returns only such as are `LongList`s.
    """

    __slots__ = ("_values",)

    def __init__(self, mark: str, values: list[Any]) -> None:
        super().__init__(mark, [], 0)
        self._values = values
        self.kept_bytes = kept_bytes(values) + ITEM_BYTES * (mark != "")

    def again(self) -> NestedList:
        """See `LongList`."""
        values = [value.again() if isinstance(value, LongList) else value for value in self._values]
        return NestedList(self.mark, values)

    def pieces(self) -> list[Any]:
        """Return the long arrays within it, which have pieces themselves."""
        return [value for value in self._values if isinstance(value, LongList)]

    def parts(self) -> list[list[Any]]:
        """See `LongList`. Some of the values are long themselves."""
        return [[self.mark], self._values] if self.mark else [self._values]

    def take_sources(self) -> list[object]:
        """See `Portions`."""
        inner = [value.take_sources() for value in self._values if isinstance(value, Portions)]
        return [source for sources in inner for source in sources]

    def pieces_to_send(self) -> Iterator[tuple[int, list[Any]]]:
        """See `Portions`."""
        for position, value in enumerate(self._values):
            if not isinstance(value, Portions):
                yield position, [value]
                continue
            yield position, [[PORTION, value.mark, 0, []]]
            for begin, values in value.pieces_to_send():
                yield position, [[PORTION, value.mark, begin, values]] if values else []

    def kept(self) -> Generator[int, None, Result]:
        """See `Portions`."""
        values: list[Any] = []
        for value in self._values:
            kept = (yield from value.kept()) if isinstance(value, Portions) else value
            values.append(kept)
        return NestedList(self.mark, values)

    def in_slices(self) -> Generator[int, None, Result]:
        """See `Portions`."""
        result: list[Result] = [self.mark] if self.mark else []
        for value in self._values:
            whole = (yield from value.in_slices()) if isinstance(value, Portions) else value
            result.append(whole)
        return result


class LongCommand(Portions):
    """What an operation returns instead of a result if it would keep the event loop for too long.

    The command is executed as `work` is run, which yields how many steps it has done, and returns
    the result, which may be long itself. It has changed nothing before, and drawn no chance: who
    cannot wait may drop it, and have the command executed anew. Nothing else may be executed until
    it ends. It raises CommandError as an operation does.
    """

    __slots__ = ("_work",)

    def __init__(self, work: Generator[int, None, Result]) -> None:
        super().__init__("", iter(()), None)
        self._work = work

    def executed(self) -> Generator[int, None, Result]:
        """Execute it in slices; return the result, or the `Portions` of a long one."""
        try:
            return (yield from self._work)
        except CommandError as error:
            return error.line

    def in_slices(self) -> Generator[int, None, Result]:
        """Execute it in slices, and return the whole result."""
        result = yield from self.executed()
        return (yield from result.in_slices()) if isinstance(result, Portions) else result


def keep_in_slices(mark: str, parts: Iterator[list[Any]]) -> Generator[int, None, LongList]:
    """Return all values of short lists, each of which takes a slice, as the result of a write."""
    kept: list[list[Any]] = []
    size_bytes = ITEM_BYTES if mark else 0
    for values in parts:
        if values:
            kept.append(values)
            size_bytes += kept_bytes(values)
        yield STEPS_PER_SLICE
    return LongList(mark, kept, size_bytes)


def in_parts(result: Any) -> Generator[int, None, Any]:  # noqa: ANN401 - as msgpack has it
    """Return a result that was decoded whole as a write returns it: long arrays as `LongList`s.

    It takes the result apart.
    """
    if type(result) is not list or not result or result[0] == NO_ARRAY:
        return result
    mark = result[0] if result[0] in (MAP, SET, PAIRS, BY_KEY) else ""
    first = len(mark)
    if len(result) > _WHOLE_VALUES_MAX and mark != BY_KEY:
        parts: list[list[Any]] = []
        for begin in reversed(range(first, len(result), STEPS_PER_SLICE)):
            parts.append(result[begin:])
            del result[begin:]
            yield STEPS_PER_SLICE
        return (yield from keep_in_slices(mark, reversed(parts)))
    # Not the first value: see `NestedList`.
    for at in range(first + 1, len(result)):
        result[at] = yield from in_parts(result[at])
    is_nested = any(isinstance(value, LongList) for value in result)
    return NestedList(mark, result[first:]) if is_nested else result


def joining(pieces: list[bytes]) -> Generator[int, None, bytes]:
    """Join pieces in slices, and take them out of the list."""
    length = 0
    for begin in range(0, len(pieces), STEPS_PER_SLICE):
        lengths = [*map(len, pieces[begin : begin + STEPS_PER_SLICE])]
        length += sum(lengths)
        yield len(lengths)
    assembly = Assembly(length)
    pieces.reverse()
    while pieces:
        yield from assembly.adding(pieces.pop())
    return assembly.whole()


def finish(work: Generator[int, None, Value], between: Callable[[], None] | None = None) -> Value:
    """Do in one go what would be done in slices, and return what it returns.

    `between` is called after each slice: a thread beside the event loop gives way there.
    """
    while True:
        try:
            next(work)
        except StopIteration as end:
            value: Value = end.value
            return value
        if between is not None:
            between()


def discard_result(long_result: Portions) -> Generator[int, None, None]:
    """Finish a long command, and read a long array to its end so that it releases its source."""
    result: Result = long_result
    if isinstance(long_result, LongCommand):
        result = yield from long_result.executed()
    if isinstance(result, Portions):
        for _, values in result.pieces_to_send():
            yield len(values)


class CommandError(Exception):
    """Ends an operation that has changed nothing yet. `line` is the result: an error line."""

    def __init__(self, line: str) -> None:
        super().__init__(line)
        self.line = line


def is_error(result: Result) -> bool:
    """Tell whether a command failed. A bulk string that starts with "-" is no error."""
    return type(result) is str and result.startswith("-")


def printable(argument: bytes) -> str:
    """Make a client's bytes fit for an error line: one line, valid UTF-8, as Redis does it."""
    return argument.decode("utf-8", "replace").replace("\r", " ").replace("\n", " ")


def wrong_arity(name: bytes) -> str:
    """Redis's answer to a wrong number of arguments."""
    return f"-ERR wrong number of arguments for '{printable(name).lower()}' command"


def unfit_subcommand(name: str, subcommand: bytes) -> str:
    """Redis's answer to a subcommand that has too many of its optional arguments."""
    return (
        f"-ERR unknown subcommand or wrong number of arguments for '{printable(subcommand)}'. "
        f"Try {name} HELP."
    )


def invalid_expire(name: bytes) -> str:
    """Redis's answer to an expiry that is not positive or does not fit in 64 bits."""
    return f"-ERR invalid expire time in '{printable(name).lower()}' command"
