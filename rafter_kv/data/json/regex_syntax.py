"""Compiles the regular expressions of filters into programs for `regex_search`.

The syntax is the common part of Rust's, which RedisJSON uses. It relies on no table of Unicode
that may change: the classes of digits, words and spaces are ASCII, and `(?i)` knows the cases of
Latin, Greek and Cyrillic letters.
"""

import re
from typing import Final, TypeAlias

from rafter_kv.results import CommandError

PATTERN_BYTES_MAX: Final = 1024
INSTRUCTIONS_MAX: Final = 4096

Ranges: TypeAlias = tuple[tuple[int, int], ...]
Instruction: TypeAlias = tuple[int, int, Ranges]
"""An operation, a distance to another instruction, and the characters of IN and NOT_IN."""

IN: Final = 0
NOT_IN: Final = 1
FORK: Final = 2
"""Continues both with the next instruction and at the distance."""
JUMP: Final = 3
START: Final = 4
END: Final = 5
BOUNDARY: Final = 6
NO_BOUNDARY: Final = 7

WORD: Final[Ranges] = ((48, 57), (65, 90), (95, 95), (97, 122))
_LAST: Final = 0x10FFFF
_CLASSES: Final[dict[str, Ranges]] = {"d": ((48, 57),), "s": ((9, 13), (32, 32)), "w": WORD}
_CONTROLS: Final = {"f": 12, "n": 10, "r": 13, "t": 9, "v": 11}
_ANCHORS: Final = {
    "^": START, "\\A": START, "$": END, "\\z": END, "\\b": BOUNDARY, "\\B": NO_BOUNDARY,
}  # fmt: skip
_FLAGS: Final = re.compile(r"\(\?([is]+)\)")
_ANCHOR: Final = re.compile(r"[$^]|\\[AzbB]")
_GROUP: Final = re.compile(r"\((?!\?)|\(\?:|\(\?P?<[A-Za-z_][A-Za-z0-9_]*>")
_REPEAT: Final = re.compile(r"(?:([*+?])|\{([0-9]{1,4})(,?)([0-9]{0,4})\})\??")
_HEX: Final = re.compile(r"x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|[xu]\{([0-9a-fA-F]{1,5})\}")
_UNSUPPORTED_IN_CLASS: Final = ("[", "&&", "--", "~~")


class Program:
    """Instructions; reaching their end is a match."""

    def __init__(self, instructions: list[Instruction], ignores_case: bool) -> None:
        self.instructions = instructions
        self.ignores_case = ignores_case


def compile_regex(pattern: bytes) -> Program:
    """Compile a pattern in UTF-8. Raises CommandError."""
    if len(pattern) > PATTERN_BYTES_MAX:
        raise CommandError(f"-ERR the regular expression is longer than {PATTERN_BYTES_MAX} bytes")
    return _Compiler(pattern.decode()).program()


def _complement(ranges: Ranges) -> Ranges:
    lows = [0, *[high + 1 for _, high in ranges]]
    return tuple(zip(lows, [*[low - 1 for low, _ in ranges], _LAST], strict=True))


def _either(branches: list[list[Instruction]]) -> list[Instruction]:
    code: list[Instruction] = []
    length = sum([len(branch) + 2 for branch in branches]) - 2
    for branch in branches[:-1]:
        code += [(FORK, len(branch) + 2, ()), *branch]
        code.append((JUMP, length - len(code), ()))
    return code + branches[-1]


class _Compiler:
    def __init__(self, pattern: str) -> None:
        self._pattern = pattern
        self._at = 0
        self._size = 0

    def _invalid(self, reason: str) -> CommandError:
        return CommandError(f"-ERR invalid regular expression at character {self._at}: {reason}")

    def _match(self, token: re.Pattern[str]) -> re.Match[str] | None:
        match = token.match(self._pattern, self._at)
        if match is not None:
            self._at = match.end()
        return match

    def _take(self, token: str) -> bool:
        if not self._pattern.startswith(token, self._at):
            return False
        self._at += len(token)
        return True

    def _count(self, instructions: int) -> None:
        self._size += instructions
        if self._size > INSTRUCTIONS_MAX:
            raise self._invalid(f"its repetitions make it larger than {INSTRUCTIONS_MAX} parts")

    def program(self) -> Program:
        match = self._match(_FLAGS)
        flags = "" if match is None else match[1]
        groups: list[list[list[Instruction]]] = [[[]]]  # the branches of each open group
        while self._at < len(self._pattern):
            if self._match(_GROUP):
                groups.append([[]])
            elif self._take("|"):
                self._count(2)
                groups[-1].append([])
            else:
                is_closing = len(groups) > 1 and self._take(")")
                code = _either(groups.pop()) if is_closing else [self._atom("s" in flags)]
                groups[-1][-1].extend(self._repeated(code))
        if len(groups) > 1:
            raise self._invalid("expected ')'")
        return Program(_either(groups[0]), "i" in flags)

    def _repeated(self, code: list[Instruction]) -> list[Instruction]:
        match = self._match(_REPEAT)
        if match is None:
            return code
        if match[1]:
            least, most = int(match[1] == "+"), 1 if match[1] == "?" else -1
        else:
            least = int(match[2])
            most = int(match[4] or -1) if match[3] else least
        if 0 <= most < least or (not match[1] and match[4] and not match[3]):
            raise self._invalid("the bounds of a repetition are wrong")
        length = len(code)
        optional = length + 2 if most < 0 else (most - least) * (length + 1)
        self._count(max(0, (least - 1) * length + optional))
        if most < 0:
            return [*code * least, (FORK, length + 2, ()), *code, (JUMP, -length - 1, ())]
        skippable: list[Instruction] = [(FORK, length + 1, ()), *code]
        return code * least + skippable * (most - least)

    def _atom(self, dot_matches_all: bool) -> Instruction:
        self._count(1)
        if anchor := self._match(_ANCHOR):
            return _ANCHORS[anchor[0]], 0, ()
        if self._take("."):
            return NOT_IN, 0, () if dot_matches_all else ((10, 10),)
        if self._take("["):
            return self._class()
        if self._pattern[self._at] in "()*+?{":
            raise self._invalid(f"'{self._pattern[self._at]}' is misplaced or not supported")
        return IN, 0, self._characters()

    def _class(self) -> Instruction:
        operation = NOT_IN if self._take("^") else IN
        ranges: list[tuple[int, int]] = []
        while not (ranges and self._take("]")):
            if self._pattern.startswith(_UNSUPPORTED_IN_CLASS, self._at):
                raise self._invalid("nested classes and their operators are not supported")
            first = self._characters()
            if not self._pattern.startswith("-]", self._at) and self._take("-"):
                last = self._characters()
                low, high = first[0][0], last[0][0]
                if (first, last) != (((low, low),), ((high, high),)) or low > high:
                    raise self._invalid("the ends of a range are wrong")
                first = ((low, high),)
            ranges += first
        self._count(len(ranges) // 4)
        return operation, 0, tuple(ranges)

    def _characters(self) -> Ranges:
        """Read a character or an escape."""
        is_escape = self._take("\\")
        if is_escape and (digits := self._match(_HEX)):
            code = int(digits[1] or digits[2] or digits[3], 16)
            return ((code, code),)
        if self._at == len(self._pattern):
            raise self._invalid("it ends too early")
        character = self._pattern[self._at]
        code = ord(character)
        if is_escape and character in "dswDSW":
            self._at += 1
            ranges = _CLASSES[character.lower()]
            return ranges if character.islower() else _complement(ranges)
        if is_escape and character in _CONTROLS:
            code = _CONTROLS[character]
        elif is_escape and (code > 127 or character.isalnum()):
            raise self._invalid("this escape is not supported")
        self._at += 1
        return ((code, code),)
