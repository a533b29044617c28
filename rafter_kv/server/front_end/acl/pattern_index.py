"""Finds the patterns of a user that match a name, without compiling or trying them all."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Callable, Mapping
from typing import Final

from rafter_kv.data.algorithms.patterns import compile_pattern

_SPECIAL: Final = re.compile(rb"[*?[\\]")
_GENERAL: Final = re.compile(rb" (([^ *?[\\]*+)(?!\*? )[^ ]++)")
"""Among patterns between spaces: one that is neither a name nor a prefix, and its literal start."""


class PatternIndex:
    """Takes the access that each pattern gives. Patterns contain no spaces.

    It does nothing before its first use, since a cluster may have thousands of users.
    """

    def __init__(self, patterns: Mapping[bytes, int]) -> None:
        self._patterns = patterns
        self._lengths: list[int] | None = None  # of the literal starts
        self._general: dict[bytes, list[bytes]] = {}  # by literal start
        self._compiled: dict[bytes, Callable[[bytes], bool]] = {}

    def gives(self, name: bytes, needed: int) -> bool:
        """Return whether one pattern matches a name, and gives all the access that is needed."""
        lengths = self._index() if self._lengths is None else self._lengths
        special = _SPECIAL.search(name)
        if special is None and self._allows(name, needed):
            return True
        end = len(name) if special is None else special.start()
        for length in lengths[: bisect_right(lengths, end)]:
            start = name[:length]
            if self._allows(start + b"*", needed):
                return True
            for pattern in self._general.get(start, ()):
                if self._allows(pattern, needed) and self._matcher(pattern)(name):
                    return True
        return False

    def _allows(self, pattern: bytes, needed: int) -> bool:
        access = self._patterns.get(pattern)
        return access is not None and access & needed == needed

    def _matcher(self, pattern: bytes) -> Callable[[bytes], bool]:
        if pattern not in self._compiled:
            self._compiled[pattern] = compile_pattern(pattern)
        return self._compiled[pattern]

    def _index(self) -> list[int]:
        for pattern, start in _GENERAL.findall(b" %b " % b" ".join(self._patterns)):
            self._general.setdefault(start, []).append(pattern)
        prefix_lengths = {length - 1 for length in {*map(len, self._patterns)}}
        self._lengths = sorted(prefix_lengths.union(map(len, self._general)))
        return self._lengths
