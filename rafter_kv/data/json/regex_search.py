"""Searches for a regular expression without backtracking, in time linear in the text.

A state is the set of instructions that the text so far can have reached. Transitions are
remembered for one command only, so that the steps that it spends depend on no other command.
"""

from typing import Final, TypeAlias

from rafter_core.slices import Incremental
from rafter_kv.data.json.budget import Budget
from rafter_kv.data.json.nodes import Node, content_pieces
from rafter_kv.data.json.regex_syntax import (
    BOUNDARY,
    END,
    FORK,
    IN,
    JUMP,
    NOT_IN,
    START,
    WORD,
    Program,
    Ranges,
)

_State: TypeAlias = tuple[frozenset[int], int]
"""The instructions that wait for the next character, and the kind of the previous one."""

_EDGE: Final = -1
"""Stands for the character before the first, and after the last."""
_OF_WORD: Final = 1
_OTHER: Final = 0
_FIRST: Final[_State] = (frozenset(), _EDGE)
_MATCHED: Final = 2
"""In place of the kind of a character: the search is over."""
_REMEMBERED_MAX: Final = 1 << 16
_CHARACTERS_PER_STEP: Final = 4
_CASED_END: Final = 0x530
"""Unicode does not change the pairs of cases among existing letters."""


def _other_cases() -> dict[int, int]:
    pairs = {code: chr(code).swapcase() for code in range(_CASED_END)}
    return {
        code: ord(other)
        for code, other in pairs.items()
        if len(other) == 1 and pairs.get(ord(other)) == chr(code)
    }


_OTHER_CASES: Final = _other_cases()


def _has(ranges: Ranges, code: int) -> bool:
    return any(low <= code <= high for low, high in ranges)


class Search:
    """Searches strings for one pattern."""

    def __init__(self, program: Program, budget: Budget) -> None:
        self._program = program
        self._budget = budget
        self._transitions: dict[tuple[_State, int], _State] = {}
        self._states: dict[_State, _State] = {}  # one object each, so that no sets are compared
        self._remembered = 0
        self._cost = 0

    def is_in(self, string: Node) -> Incremental[bool]:
        """Return whether the pattern matches anywhere in a string. Raises CommandError."""
        self._budget.spend(string.size // _CHARACTERS_PER_STEP)
        state = _FIRST
        for piece in content_pieces(string):
            for character in piece.decode():
                state = self._following(state, ord(character))
                if state[1] == _MATCHED:
                    return True
                if self._cost >= 128:
                    yield self._cost
                    self._cost = 0
        state = self._following(state, _EDGE)
        yield self._cost
        self._cost = 0
        return state[1] == _MATCHED

    def _following(self, state: _State, code: int) -> _State:
        self._cost += 2
        following = self._transitions.get((state, code))
        if following is None:
            if self._remembered > _REMEMBERED_MAX:
                self._transitions.clear()
                self._states.clear()
                self._states[state] = state
                self._remembered = 0
            computed = self._computed(state, code)
            following = self._transitions[state, code] = self._states.setdefault(computed, computed)
            self._remembered += 8 + len(following[0])
        return following

    def _computed(self, state: _State, code: int) -> _State:
        instructions, before = self._program.instructions, state[1]
        after = _EDGE if code == _EDGE else _OF_WORD if _has(WORD, code) else _OTHER
        other = _OTHER_CASES.get(code, code) if self._program.ignores_case else code
        stack, seen, steps = [0, *state[0]], set[int](), 4
        waiting: list[int] = []
        while stack:
            at = stack.pop()
            if at in seen:
                continue
            seen.add(at)
            if at == len(instructions):
                continue
            operation, distance, ranges = instructions[at]
            steps += 1 + len(ranges) // 4
            if operation in (IN, NOT_IN):
                is_listed = _has(ranges, code) or (other != code and _has(ranges, other))
                if is_listed == (operation == IN):
                    waiting.append(at + 1)
            elif operation == JUMP:
                stack.append(at + distance)
            elif operation == FORK:
                stack += (at + 1, at + distance)
            elif _holds(operation, before, after):
                stack.append(at + 1)
        self._budget.spend(steps)
        self._cost += 8 * steps
        return frozenset(waiting), _MATCHED if len(instructions) in seen else after


def _holds(assertion: int, before: int, after: int) -> bool:
    if assertion == START:
        return before == _EDGE
    if assertion == END:
        return after == _EDGE
    return ((before == _OF_WORD) != (after == _OF_WORD)) == (assertion == BOUNDARY)
