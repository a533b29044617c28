"""BITFIELD: integers of 1 to 64 bits at any offset in a string."""

from typing import Final, final

from rafter_core.slices import as_list
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.arguments import INTEGER_MAX, require_integer
from rafter_kv.data.commands.bitmaps import parse_bit_offset
from rafter_kv.data.commands.declare import GROW, READ_FAST, data_commands
from rafter_kv.data.commands.limit_errors import with_string_limit
from rafter_kv.data.growth_rules import Lengthens
from rafter_kv.data.state.keyspace import KeySpace, Text
from rafter_kv.data.state.string_limit import (
    BAD_BIT_OFFSET,
    STRING_BYTES_MAX,
    existing_limit,
    write_limit,
)
from rafter_kv.results import SYNTAX_ERROR, Arguments, CommandError, Result

_PER_STEP: Final = "O(1) for each subcommand."
_GET: Final = 1
_SET: Final = 2
_INCRBY: Final = 3
_OVERFLOW: Final = 4
_SIGNED: Final = ord("i")
_UNSIGNED: Final = ord("u")
_ZERO: Final = ord("0")
_BAD_TYPE: Final = (
    "-ERR Invalid bitfield type. Use something like i16 u8. "
    "Note that u64 is not supported but i64 is."
)

command: Final = data_commands(group="bitmap")


@final
class _Step:
    """One subcommand. `amount` is the argument of SET or INCRBY."""

    __slots__ = ("action", "amount", "is_signed", "offset", "overflow", "width")

    def __init__(self, action: int, kind: bytes, overflow: bytes) -> None:
        self.action, self.overflow = action, overflow
        self.width = _width_of(kind)
        self.is_signed = kind[0] == _SIGNED
        self.offset = self.amount = 0


def _action_of(name: bytes) -> int:
    """Return the subcommand with a name in upper case, or 0. To compare is quicker than to hash."""
    if name == b"SET":
        return _SET
    if name == b"GET":
        return _GET
    if name == b"INCRBY":
        return _INCRBY
    return _OVERFLOW if name == b"OVERFLOW" else 0


def _parse(arguments: Arguments, bytes_max: int) -> list[_Step]:
    """Parse the subcommands. Raises CommandError."""
    steps: list[_Step] = []
    words, overflow = as_list(arguments), b"WRAP"
    at = 2
    while at < len(words):
        action, left = _action_of(words[at]) or _action_of(words[at].upper()), len(words) - at - 1
        if action == _OVERFLOW and left:
            overflow = words[at + 1].upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise CommandError("-ERR Invalid OVERFLOW type specified")
            at += 2
            continue
        is_read = action == _GET
        if left < (2 if is_read else 3) or not action:
            raise CommandError(SYNTAX_ERROR)
        step = _Step(action, words[at + 1], overflow)
        step.offset = parse_bit_offset(words[at + 2], bytes_max, step.width)
        step.amount = 0 if is_read else require_integer(words[at + 3])
        steps.append(step)
        at += 3 if is_read else 4
    return steps


def _written_bits(steps: list[_Step]) -> int:
    """Return the end of the last field that is written, or 0."""
    end = 0
    for step in steps:
        if step.action != _GET:
            end = max(end, step.offset + step.width)
    return end


def written_length(arguments: Arguments) -> int:
    """Return the length of string that the writes of a BITFIELD need; 0 if it is malformed."""
    try:
        steps = _parse(arguments, STRING_BYTES_MAX)
    except CommandError:
        return 0
    return (_written_bits(steps) + 7) >> 3


def _width_of(kind: bytes) -> int:
    """Return the width in bits of a type: i1 to i64, or u1 to u63. Raises CommandError."""
    if not 2 <= len(kind) <= 3 or (kind[0] != _SIGNED and kind[0] != _UNSIGNED):
        raise CommandError(_BAD_TYPE)
    width = 0
    for at in range(1, len(kind)):
        digit = kind[at] - _ZERO
        width = 10 * width + digit
        if not (0 <= digit <= 9 and 0 < width <= (64 if kind[0] == _SIGNED else 63)):
            raise CommandError(_BAD_TYPE)
    return width


def _fit(value: int, step: _Step) -> int | None:
    """Return a value as the field of a step can hold it; None if it cannot, with OVERFLOW FAIL."""
    modulus = 1 << step.width
    least = -(modulus >> 1) if step.is_signed else 0
    most = least + modulus - 1
    if least <= value <= most:
        return value
    if step.overflow == b"FAIL":
        return None
    if step.overflow == b"SAT":
        return least if value < least else most
    return (value - least) % modulus + least


def _window(value: Text, step: _Step) -> tuple[int, int, int]:
    """Return the offset of the bytes around a field, their integer value, and the field's shift."""
    begin, end = step.offset >> 3, (step.offset + step.width + 7) >> 3
    block, first = (value, begin) if isinstance(value, bytes) else value.block_around(begin, end)
    number = 0
    for at in range(first, first + end - begin):  # natively for most fields, unlike `from_bytes`
        number = (number << 8) | (block[at] if at < len(block) else 0)
    return begin, number, 8 * end - step.offset - step.width


def _read(value: Text, step: _Step) -> int:
    _, number, below = _window(value, step)
    number = (number >> below) & ((1 << step.width) - 1)
    return number - (1 << step.width) if step.is_signed and number >> (step.width - 1) else number


def _patch(value: Text, step: _Step, new: int) -> tuple[int, bytes]:
    """Return the offset and the new contents of the bytes that contain a field."""
    begin, number, below = _window(value, step)
    mask = (1 << step.width) - 1
    number = (number & ~(mask << below)) | ((new & mask) << below)
    length = (below + step.width + (step.offset & 7)) >> 3
    return begin, number.to_bytes(length, "big")


@command(b"BITFIELD", -2, GROW, "3.2.0",
         "Reads, sets and increments integers of any width in a string.", _PER_STEP,
         growth=Lengthens(written_length))  # fmt: skip
def bitfield(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BITFIELD key [GET type offset | [OVERFLOW WRAP | SAT | FAIL] SET | INCRBY ...] ..."""
    steps = _parse(arguments, existing_limit(keyspace))
    key = arguments[1]
    end = _written_bits(steps)
    if not end:
        value = keyspace.read_text(key, now_ms) or b""
        return [_read(value, step) for step in steps]
    if end > 8 * write_limit(keyspace):
        return with_string_limit(keyspace, BAD_BIT_OFFSET, (end + 7) >> 3)
    text = keyspace.take_text(key, now_ms)
    length = (end + 7) >> 3
    grows, is_written = text is None or len(text) < length, False
    if grows:
        # As in Redis the string has space for all fields, also for those that overflow.
        keyspace.write_part(key, text, length - 1, b"\0")
    results: list[Result] = []
    value = keyspace.take_text(key, now_ms) or b""
    for step in steps:
        old = _read(value, step)
        if step.action == _GET:
            results.append(old)
            continue
        total = old + step.amount if step.action == _INCRBY else _given(step)
        new = _fit(total, step)
        if new is None:
            results.append(None)
            continue
        results.append(new if step.action == _INCRBY else old)
        is_written = is_written or grows or new != old
        if new != old:
            begin, patch = _patch(value, step, new)
            keyspace.write_part(key, value, begin, patch)
            value = keyspace.take_text(key, now_ms) or b""
    if is_written:
        keyspace.notify(b"setbit", key)
    return results


def _given(step: _Step) -> int:
    """Return the value of a SET as Redis's 64-bit arithmetic sees it.

    A negative value wraps to a large one for an unsigned field, and for a narrow signed field if
    its distance from the maximum overflows.
    """
    if step.is_signed:
        wraps = step.width < 64 and (1 << (step.width - 1)) - 1 - step.amount > INTEGER_MAX
    else:
        wraps = step.amount < 0
    return step.amount + (1 << 64) if wraps else step.amount


@command(b"BITFIELD_RO", -2, READ_FAST, "6.0.0", "Reads integers of any width in a string.",
         _PER_STEP, traits=Trait.PLAIN_READ)  # fmt: skip
def bitfield_ro(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BITFIELD_RO key [GET type offset ...]."""
    steps = _parse(arguments, existing_limit(keyspace))
    if _written_bits(steps):
        return "-ERR BITFIELD_RO only supports the GET subcommand"
    value = keyspace.read_text(arguments[1], now_ms) or b""
    return [_read(value, step) for step in steps]
