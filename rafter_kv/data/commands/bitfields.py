"""BITFIELD: integers of 1 to 64 bits at any offset in a string."""

from typing import Final

from rafter_core.slices import as_list
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.arguments import INTEGER_MAX, require_integer
from rafter_kv.data.commands.bitmaps import parse_bit_offset
from rafter_kv.data.commands.declare import GROW, READ_FAST, data_commands
from rafter_kv.data.commands.limit_errors import with_string_limit
from rafter_kv.data.commands.long_replies import part_of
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
_NAMES: Final = {name: name for name in (b"GET", b"SET", b"INCRBY")}
_SIGNED_WIDTHS: Final = {b"i%d" % width: width for width in range(1, 65)}
_UNSIGNED_WIDTHS: Final = {b"u%d" % width: width for width in range(1, 64)}

command: Final = data_commands(group="bitmap")


class _Step:
    """One subcommand. `amount` is the argument of SET or INCRBY."""

    __slots__ = ("amount", "is_signed", "name", "offset", "overflow", "width")

    def __init__(self, name: bytes, kind: bytes, overflow: bytes) -> None:
        self.name, self.overflow = name, overflow
        self.is_signed, self.width = _parse_type(kind)
        self.offset = self.amount = 0


def _parse(arguments: Arguments, bytes_max: int) -> list[_Step]:
    """Parse the subcommands. Raises CommandError."""
    steps: list[_Step] = []
    words, overflow = as_list(arguments), b"WRAP"
    at = 2
    while at < len(words):
        name, left = _NAMES.get(words[at]) or words[at].upper(), len(words) - at - 1
        if name == b"OVERFLOW" and left:
            overflow = words[at + 1].upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise CommandError("-ERR Invalid OVERFLOW type specified")
            at += 2
            continue
        is_read = name == b"GET"
        if left < (2 if is_read else 3) or name not in _NAMES:
            raise CommandError(SYNTAX_ERROR)
        step = _Step(name, words[at + 1], overflow)
        step.offset = parse_bit_offset(words[at + 2], bytes_max, step.width)
        step.amount = 0 if is_read else require_integer(words[at + 3])
        steps.append(step)
        at += 3 if is_read else 4
    return steps


def written_length(arguments: Arguments) -> int:
    """Return the length of string that the writes of a BITFIELD need; 0 if it is malformed."""
    try:
        steps = _parse(arguments, STRING_BYTES_MAX)
    except CommandError:
        return 0
    ends = [step.offset + step.width for step in steps if step.name != b"GET"]
    return (max(ends, default=0) + 7) >> 3


def _parse_type(text: bytes) -> tuple[bool, int]:
    """Return whether integers of a type such as i16 or u8 have a sign, and their width in bits."""
    is_signed = text.startswith(b"i")
    width = (_SIGNED_WIDTHS if is_signed else _UNSIGNED_WIDTHS).get(text)
    if width is None:
        raise CommandError(
            "-ERR Invalid bitfield type. Use something like i16 u8. "
            "Note that u64 is not supported but i64 is."
        )
    return is_signed, width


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
    number, part = 0, part_of(value, begin, end)
    for at in range(end - begin):  # natively for most fields, unlike `int.from_bytes`
        number = (number << 8) | (part[at] if at < len(part) else 0)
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
    writes = [step for step in steps if step.name != b"GET"]
    if not writes:
        value = keyspace.read_text(key, now_ms) or b""
        return [_read(value, step) for step in steps]
    end = max([step.offset + step.width for step in writes])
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
        if step.name == b"GET":
            results.append(old)
            continue
        total = old + step.amount if step.name == b"INCRBY" else _given(step)
        new = _fit(total, step)
        if new is None:
            results.append(None)
            continue
        results.append(new if step.name == b"INCRBY" else old)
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
    if any(step.name != b"GET" for step in steps):
        return "-ERR BITFIELD_RO only supports the GET subcommand"
    value = keyspace.read_text(arguments[1], now_ms) or b""
    return [_read(value, step) for step in steps]
