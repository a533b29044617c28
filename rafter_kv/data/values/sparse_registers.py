"""The registers of a small HyperLogLog, as runs of equal ones.

Three sorts of runs follow each other, in Redis' own form, `HLL_SPARSE`:

- ZERO `00nnnnnn`: n + 1 registers that are 0;
- XZERO `01nnnnnn nnnnnnnn`: the same for up to 16384 registers;
- VAL `1vvvvvnn`: n + 1 registers that are v + 1.

A change splits runs, and joins only those near it. So the bytes depend on the order of the changes,
and match those of Redis.
"""

from typing import Final

REGISTERS: Final = 1 << 14
VALUE_MAX: Final = 32
"""The largest register value that a run can encode."""
ALL_ZERO: Final = b"\x7f\xff"
_SHORT_RUN_MAX: Final = 64
_VALUES_RUN_MAX: Final = 4
_JOINED_RUNS_MAX: Final = 5
"""Runs that are looked at after a change, from the one before it on."""


class CorruptError(ValueError):
    """The runs do not add up to the number of registers."""


class SparseRegisters:
    """Registers that only grow. `runs` may be read at any time."""

    __slots__ = ("_begin", "_begin_register", "_last_index", "runs")

    def __init__(self, runs: bytes) -> None:
        self.runs = runs
        # Where to look for registers behind the last one that was raised: at the run before the
        # one before it, which a change behind it leaves as it is.
        self._begin = self._begin_register = 0
        self._last_index = -1

    def raise_to(self, index: int, value: int, bytes_max: int) -> int:
        """Make a register at least `value`, 1 … VALUE_MAX.

        Return 1 if it has grown, 0 if it was that large, and -1 if the runs would then take more
        than `bytes_max`: nothing has changed. Raises CorruptError.
        """
        runs = self.runs
        at, register = 0, 0
        if index > self._last_index:
            at, register = self._begin, self._begin_register
        before = before_register = -1
        earlier, earlier_register = at, register
        while at < len(runs):
            head = runs[at]
            if head >= 0x80:
                span = (head & 3) + 1
            elif head < 0x40:
                span = head + 1
            elif at + 1 < len(runs):
                span = (((head & 0x3F) << 8) | runs[at + 1]) + 1
            else:
                break
            if index < register + span:
                if before < 0 < at:
                    # It was joined to the run where the search began: the one before it counts.
                    at = register = earlier = earlier_register = 0
                    continue
                self._last_index = index
                self._begin, self._begin_register = earlier, earlier_register
                return self._change(at, max(before, 0), index - register, span, value, bytes_max)
            if before >= 0:
                earlier, earlier_register = before, before_register
            before, before_register = at, register
            at += 2 if 0x40 <= head < 0x80 else 1
            register += span
        raise CorruptError(f"there is no register {index}")

    def _change(
        self, at: int, before: int, offset: int, span: int, value: int, bytes_max: int
    ) -> int:
        """Raise one register of the run at `at`; `before` is the run where joining begins."""
        runs = self.runs
        head = runs[at]
        old = ((head >> 2) & 31) + 1 if head >= 0x80 else 0
        if old >= value:
            return 0
        changed = bytes([0x80 | ((value - 1) << 2)])
        if offset:
            changed = _run(old, offset) + changed
        if offset < span - 1:
            changed += _run(old, span - 1 - offset)
        size = 2 if 0x40 <= head < 0x80 else 1
        if len(changed) > size and len(runs) + len(changed) - size > bytes_max:
            return -1
        self.runs = _joined(runs[:at] + changed + runs[at + size :], before)
        return 1


def _run(value: int, length: int) -> bytes:
    if value:
        return bytes([0x80 | ((value - 1) << 2) | (length - 1)])
    if length > _SHORT_RUN_MAX:
        return bytes([0x40 | ((length - 1) >> 8), (length - 1) & 0xFF])
    return bytes([length - 1])


def _joined(runs: bytes, at: int) -> bytes:
    """Merge adjacent runs of equal value, up to the maximum run length."""
    for _ in range(_JOINED_RUNS_MAX):
        if at >= len(runs):
            break
        head = runs[at]
        if head < 0x80:
            at += 1 if head < 0x40 else 2
            continue
        if at + 1 < len(runs) and runs[at + 1] >> 2 == head >> 2:
            length = (head & 3) + (runs[at + 1] & 3) + 2
            if length <= _VALUES_RUN_MAX:
                runs = runs[:at] + bytes([(head & 0xFC) | (length - 1)]) + runs[at + 2 :]
                continue
        at += 1
    return runs


def nonzero(runs: bytes) -> list[tuple[int, int]]:
    """Return the index and value of each register above 0. Raises CorruptError."""
    found: list[tuple[int, int]] = []
    register = at = 0
    while at < len(runs) and register <= REGISTERS:
        head = runs[at]
        at += 1
        if head >= 0x80:
            for _ in range((head & 3) + 1):
                found.append((register, ((head >> 2) & 31) + 1))
                register += 1
        elif head < 0x40:
            register += head + 1
        else:
            register += (((head & 0x3F) << 8) | (runs[at] if at < len(runs) else 0)) + 1
            at += 1
    if register != REGISTERS:
        raise CorruptError(f"{register} registers, and not {REGISTERS}")
    return found


def power_sum(runs: bytes, scale: int) -> tuple[int, int]:
    """Return the sum of `scale >> value` for `nonzero`, and their number. Raises CorruptError."""
    total = count = register = at = 0
    while at < len(runs) and register <= REGISTERS:
        head = runs[at]
        at += 1
        if head >= 0x80:
            for _ in range((head & 3) + 1):
                total += scale >> (((head >> 2) & 31) + 1)
                count += 1
                register += 1
        elif head < 0x40:
            register += head + 1
        else:
            register += (((head & 0x3F) << 8) | (runs[at] if at < len(runs) else 0)) + 1
            at += 1
    if register != REGISTERS:
        raise CorruptError(f"{register} registers, and not {REGISTERS}")
    return total, count


def expand(runs: bytes) -> bytes:
    """Return the registers, a byte for each. Raises CorruptError."""
    registers = bytearray(REGISTERS)
    for index, value in nonzero(runs):
        registers[index] = value
    return bytes(registers)
