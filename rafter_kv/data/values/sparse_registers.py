"""The registers of a small HyperLogLog, stored as runs in the form of Redis, `HLL_SPARSE`.

A HyperLogLog has 16,384 registers, and most of them are 0 while it has seen few elements. This form
takes a few bytes for each register above 0, instead of 12 KiB for all. `registers` changes to the
dense form when the runs become too long, or a value too large for them.

Terms
-----
A *run* is one or two bytes that stand for consecutive registers with the same value. Its *span* is
the number of these registers.

=====  =====================  ==============  ===========
run    bits                   value           span
=====  =====================  ==============  ===========
ZERO   `00nnnnnn`             0               n + 1 ≤ 64
XZERO  `01nnnnnn nnnnnnnn`    0               n + 1
VAL    `1vvvvvnn`             v + 1 ≤ 32      n + 1 ≤ 4
=====  =====================  ==============  ===========

A run does not say which registers it stands for: that follows from the spans before it. So finding
a register means walking over runs. A *mark* remembers the offset and the first register of one run,
so that a later search can begin there.

Invariants
----------
- The spans add up to REGISTERS. Clients can store any string, so other runs raise CorruptError.
- A register only grows. Raising one splits its run into up to three. Then neighbors with equal
  values are joined, but only among five runs from the one before the change on, as in Redis.
- So the bytes depend on the order of the changes, and equal those of Redis for the same order.
  They are replicated state, which GET shows. Marks only save time, and never affect them.

Example:
-------
Register 100 is raised to 5, and then register 101::

    7f ff            XZERO 16384
    40 63 90 7f 9a   XZERO 100, VAL 5, XZERO 16283
    40 63 91 7f 99   XZERO 100, VAL 5 twice, XZERO 16282

The second change first splits the last run into `90 7f 99`, and then joins `90 90` into `91`.

"""

from typing import Final

from librt.vecs import append, vec
from mypy_extensions import i64

REGISTERS: Final = 1 << 14
VALUE_MAX: Final = 32
"""The largest register value that a run can encode."""
ALL_ZERO: Final = b"\x7f\xff"
_XZERO: Final = 0x40
_VAL: Final = 0x80
_SHORT_RUN_MAX: Final = 64
_VALUES_RUN_MAX: Final = 4
_JOINED_RUNS_MAX: Final = 5
"""Runs that are looked at after a change, from the one before it on."""
_BLOCK_BITS: Final = 9
"""Each block of 512 registers has a mark."""
_OFFSET_SHIFT: Final = 14
"""A mark is the offset of a run, shifted by this, and its first register."""
_BYTES: Final = [bytes([byte]) for byte in range(256)]


class CorruptError(ValueError):
    """The runs do not add up to the number of registers."""


def _size(head: i64) -> i64:
    """Return the length in bytes of a run with this first byte."""
    return 1 + i64(head >> 6 == _XZERO >> 6)


def _value(head: i64) -> i64:
    """Return the value of the registers of a run with this first byte."""
    return (((head >> 2) & 31) + 1) * (head >> 7)  # a conditional expression would box it


def _span(runs: bytes, at: i64) -> i64:
    """Return the span of the run at an offset. Raises CorruptError if it is cut off."""
    head: i64 = runs[at]
    if head >= _VAL:
        return (head & 3) + 1
    if head < _XZERO:
        return head + 1
    if at + 1 == len(runs):
        raise CorruptError("the last run is incomplete")
    return (((head & 0x3F) << 8) | runs[at + 1]) + 1


def _run(value: i64, span: i64) -> bytes:
    """Return the shortest run for some registers; nothing for none."""
    if not span:
        return b""
    if value:
        return _BYTES[_VAL | ((value - 1) << 2) | (span - 1)]
    if span > _SHORT_RUN_MAX:
        return _BYTES[_XZERO | ((span - 1) >> 8)] + _BYTES[(span - 1) & 0xFF]
    return _BYTES[span - 1]


class SparseRegisters:
    """Registers that only grow. `runs` may be read at any time."""

    __slots__ = ("_marks", "runs")

    def __init__(self, runs: bytes) -> None:
        self.runs = runs
        # For each block, a run that began before it. 0 is the first run, which always qualifies.
        self._marks = vec[i64]([0] * (REGISTERS >> _BLOCK_BITS))

    def raise_to(self, index: int, value: int, bytes_max: int) -> int:
        """Make a register at least `value`, 1 … VALUE_MAX.

        Return 1 if it has grown, 0 if it was that large, and -1 if the runs would then take more
        than `bytes_max`: nothing has changed. Raises CorruptError.
        """
        at, before, skipped = self._find(index)
        head: i64 = self.runs[at]
        old, size = _value(head), _size(head)
        if old >= value:
            return 0
        behind = _span(self.runs, at) - 1 - skipped
        changed = _run(old, skipped) + _run(value, 1) + _run(old, behind)
        if len(changed) > size and len(self.runs) + len(changed) - size > bytes_max:
            return -1
        self._replace(at, size, changed)
        self._join(before)
        return 1

    def _find(self, index: i64) -> tuple[i64, i64, i64]:
        """Return the offsets of a register's run and of the run before, and its position in it.

        The first run counts as the one before itself.
        """
        runs, marks, block = self.runs, self._marks, index >> _BLOCK_BITS
        nearest = block
        while nearest and not marks[nearest]:
            nearest -= 1
        at, register = marks[nearest] >> _OFFSET_SHIFT, marks[nearest] & (REGISTERS - 1)
        if at and index < register + _span(runs, at):
            at = register = 0  # a join has extended the marked run, and the one before it is needed
        before = at
        while at < len(runs):
            end = register + _span(runs, at)
            if index < end:
                return at, before, index - register
            if end <= block << _BLOCK_BITS:
                marks[((end - 1) >> _BLOCK_BITS) + 1] = (at << _OFFSET_SHIFT) | register
            before, register = at, end
            at += _size(runs[at])
        raise CorruptError(f"there is no register {index}")

    def _replace(self, at: i64, size: i64, new: bytes) -> None:
        """Replace `size` bytes with runs for the same registers, and move the marks behind them."""
        self.runs = b"%b%b%b" % (self.runs[:at], new, self.runs[at + size :])
        marks = self._marks
        for block in range(len(marks)):
            offset = marks[block] >> _OFFSET_SHIFT
            if offset >= at + size:
                marks[block] += (i64(len(new)) - size) * (1 << _OFFSET_SHIFT)
            elif offset > at:
                marks[block] = 0  # its run was joined to the one before

    def _join(self, at: i64) -> None:
        """Join neighbors with equal values from an offset on, as far as their span allows."""
        for _ in range(_JOINED_RUNS_MAX):
            runs = self.runs
            if at + 1 >= len(runs):
                return
            value = _value(runs[at])
            is_equal = value > 0 and value == _value(runs[at + 1])
            if is_equal and (span := _span(runs, at) + _span(runs, at + 1)) <= _VALUES_RUN_MAX:
                self._replace(at, 2, _run(value, span))
            else:
                at += _size(runs[at])


def nonzero(runs: bytes) -> vec[i64]:
    """Return `(index << 8) | value` for each register above 0. Raises CorruptError."""
    found = vec[i64]()
    register: i64 = 0
    at: i64 = 0
    size: i64 = len(runs)
    runs += b"\0"  # like Redis, read an incomplete last run as if a zero followed
    while at < size and register <= REGISTERS:
        value, end = _value(runs[at]), register + _span(runs, at)
        if value:
            for index in range(register, end):
                found = append(found, (index << 8) | value)
        register, at = end, at + _size(runs[at])
    if register != REGISTERS:
        raise CorruptError(f"{register} registers, and not {REGISTERS}")
    return found
