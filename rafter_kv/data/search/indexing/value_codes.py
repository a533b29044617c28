"""The unchanged values of a field, so that an aggregation need not read the documents."""

from __future__ import annotations

from array import array
from typing import Final

import numpy as np
from librt.vecs import vec
from mypy_extensions import u16, u32

from rafter_kv.data.search.language.schema import Field, Kind

MISSING: Final = 0
UNKNOWN: Final = 1
"""The value has to be read from the document."""
IN_COLUMN: Final = 2
"""The value is that in the field's `NumericColumn`."""
FIRST_CODE: Final = 3

VALUE_BYTES_MAX: Final = 64
VALUES_MAX: Final = 256
SORTABLE_VALUES_MAX: Final = 16_384
NOT_KEPT: Final = bytes(VALUE_BYTES_MAX + 1)
"""Stands for a value that is not at hand."""
_VALUE_BYTES: Final = 110


class ValueCodes:
    """A code for each document. Only short values get one, and only so many distinct ones.

    A value is the string in a hash, or JSON text.
    """

    def __init__(self, field: Field) -> None:
        self.values = [b""] * FIRST_CODE
        """By code."""
        self.used_bytes = 0
        self._is_numeric = field.kind is Kind.NUMERIC
        self._values_max = SORTABLE_VALUES_MAX if b"SORTABLE" in field.flags else VALUES_MAX
        self._codes = array("H")
        self._by_value: dict[bytes, int] = {}
        self._counts = [0] * FIRST_CODE
        self._free: list[int] = []

    def add(self, number: int, value: bytes | None) -> None:
        """Store the value of a document that has none."""
        if value is None:
            code = MISSING
        elif len(value) > VALUE_BYTES_MAX:
            code = UNKNOWN
        elif self._is_numeric:
            code = UNKNOWN if value.strip(b"0123456789+-.e") else IN_COLUMN
        elif (code := self._by_value.get(value, UNKNOWN)) != UNKNOWN:
            self._counts[code] += 1
        elif len(self._by_value) < self._values_max:
            code = self._new_code(value)
        if number >= len(self._codes):
            added = bytes(self._codes.itemsize * (number + 32 - len(self._codes)))
            self._codes.frombytes(added)
            self.used_bytes += len(added)
        self._codes[number] = code

    def _new_code(self, value: bytes) -> int:
        if not self._free:
            self._free.append(len(self.values))
            self.values.append(b"")
            self._counts.append(0)
        code = self._by_value[value] = self._free.pop()
        self.values[code], self._counts[code] = value, 1
        self.used_bytes += _VALUE_BYTES + len(value)
        return code

    def remove(self, number: int) -> None:
        """Forget the value that was added for a document."""
        if (code := self._codes[number]) >= FIRST_CODE:
            self._counts[code] -= 1
            if not self._counts[code]:
                value, self.values[code] = self.values[code], b""
                del self._by_value[value]
                self._free.append(code)
                self.used_bytes -= _VALUE_BYTES + len(value)

    def of(self, numbers: vec[u32]) -> vec[u16]:
        """Return the codes of live documents."""
        return vec[u16](np.frombuffer(self._codes, np.uint16).take(np.asarray(numbers)))
