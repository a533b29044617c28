"""Compiles the expressions of APPLY and FILTER into functions of a row.

Arithmetic on a missing property gives a missing value, and only `!=` is true for one.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeAlias

from rafter_kv.data.search.language.arguments import error, shown, unsupported
from rafter_kv.data.search.language.functions import FUNCTIONS, Function
from rafter_kv.data.search.language.scanner import STRING, Scanner, Token
from rafter_kv.data.search.language.tokens import WORD, unescaped
from rafter_kv.data.search.language.values import (
    Row,
    Value,
    as_number,
    is_true,
    maybe_number,
    rank_of,
)

DEPTH_MAX: Final = 64

_Evaluate: TypeAlias = Callable[[Row], Value]
_Binary: TypeAlias = Callable[[Value, Value], Value]

_END: Final = Token(rb"\Z")
_OPEN: Final = Token(rb"\(")
_CLOSE: Final = Token(rb"\)")
_COMMA: Final = Token(rb",")
_UNARY: Final = Token(rb"([-+!])")
_OPERATOR: Final = Token(rb"(\|\||&&|[=!<>]=|[-+*/%^<>])")
_NUMBER: Final = Token(rb"((?:\d++\.?\d*+|\.\d++)(?:[eE][-+]?\d++)?|inf\b)")
_STRING: Final = Token(STRING)
_PROPERTY: Final = Token(rb"@(%b)" % WORD)
_NULL: Final = Token(rb"(?i:null)\b")
_CALL: Final = Token(rb"(\w++)\s*+\(")


class Expression(NamedTuple):
    """`evaluate` raises CommandError for a value of the wrong type. `cost` is that of one row."""

    evaluate: _Evaluate
    properties: tuple[bytes, ...]
    cost: int


def parse_expression(text: bytes) -> Expression:
    """Compile an expression. Raises CommandError."""
    parser = _Parser(text)
    evaluate = parser.expression(0, 0)
    parser.expect(_END, "an operator")
    return Expression(evaluate, tuple(parser.properties), 2 * parser.operands)


def _arithmetic(call: Callable[[float, float], float]) -> _Binary:
    def apply(left: Value, right: Value) -> Value:
        if left is None or right is None:
            return None
        one, other = as_number(left), as_number(right)
        try:
            return call(one, other)
        except ZeroDivisionError:
            return math.inf * one
        except OverflowError:
            return math.inf
        except ValueError:
            return math.nan

    return apply


def _comparison(call: Callable[[Any, Any], bool]) -> _Binary:
    def apply(left: Value, right: Value) -> Value:
        if left is None or right is None:
            return float(call in (operator.eq, operator.ne) and call(left, right))
        if isinstance(left, float) or isinstance(right, float):
            one, other = maybe_number(left), maybe_number(right)
            return float(call is operator.ne if one is None or other is None else call(one, other))
        return float(call(rank_of(left), rank_of(right)))

    return apply


_LEVELS: Final = {
    b"||": 1, b"&&": 2, b"==": 3, b"!=": 3, b"<": 3, b"<=": 3, b">": 3, b">=": 3, b"+": 4, b"-": 4,
    b"*": 5, b"/": 5, b"%": 5, b"^": 6,
}  # fmt: skip
_POWER: Final = _LEVELS[b"^"]
_BINARY: Final = {
    b"==": _comparison(operator.eq),
    b"!=": _comparison(operator.ne),
    b"<": _comparison(operator.lt),
    b"<=": _comparison(operator.le),
    b">": _comparison(operator.gt),
    b">=": _comparison(operator.ge),
    b"+": _arithmetic(operator.add),
    b"-": _arithmetic(operator.sub),
    b"*": _arithmetic(operator.mul),
    b"/": _arithmetic(operator.truediv),
    b"%": _arithmetic(math.fmod),
    b"^": _arithmetic(math.pow),
}


class _Parser(Scanner):
    def __init__(self, text: bytes) -> None:
        super().__init__(text)
        self.properties: dict[bytes, None] = {}
        self.operands = 0

    def expression(self, least: int, depth: int) -> _Evaluate:
        """Parse operands with operators of at least a level between them."""
        first = self._operand(depth)
        rest: list[tuple[bytes, _Evaluate]] = []
        while (found := self.sees(_OPERATOR)) and _LEVELS[found[1]] >= least:
            self.at = found.end()
            level = min(_LEVELS[found[1]] + 1, _POWER)  # powers group to the right
            rest.append((found[1], self.expression(level, depth + 1)))
        return _chain(first, rest) if rest else first

    def _operand(self, depth: int) -> _Evaluate:
        if depth > DEPTH_MAX:
            raise error(f"the expression is nested more than {DEPTH_MAX} levels deep")
        self.operands += 1
        if found := self.accept(_UNARY):
            inner = self.expression(_POWER, depth + 1)
            if found[1] == b"!":
                return lambda row: float(not is_true(inner(row)))
            return _chain(_constant(0.0), [(found[1], inner)])
        if self.accept(_OPEN):
            inner = self.expression(0, depth + 1)
            self.expect(_CLOSE, "`)`")
            return inner
        if found := self.accept(_PROPERTY):
            name = unescaped(found[1])
            self.properties[name] = None
            return lambda row: row.get(name)
        if found := self.accept(_NUMBER):
            return _constant(float(found[1]))
        if found := self.accept(_STRING):
            return _constant(unescaped(found[found.lastindex or 0]))
        if self.accept(_NULL):
            return _constant(None)
        return self._call(self.expect(_CALL, "a property, a value or a function")[1].lower(), depth)

    def _call(self, name: bytes, depth: int) -> _Evaluate:
        given: list[_Evaluate] = []
        while not self.accept(_CLOSE):
            if given:
                self.expect(_COMMA, "`,` or `)`")
            given.append(self.expression(0, depth + 1))
        if name == b"exists" and len(given) == 1:
            return lambda row: float(given[0](row) is not None)
        if name == b"case" and len(given) == 3:
            return lambda row: given[1 if is_true(given[0](row)) else 2](row)
        function = FUNCTIONS.get(name)
        if function is None and name not in (b"exists", b"case"):
            raise unsupported(b"the function " + name)
        if function is None or not function.least <= len(given) <= function.most:
            raise error(f"wrong number of arguments for the function {shown(name)}")
        return _called(function, given)


def _constant(value: Value) -> _Evaluate:
    return lambda _: value


def _called(function: Function, given: list[_Evaluate]) -> _Evaluate:
    def evaluate(row: Row) -> Value:
        values = [each(row) for each in given]
        return None if None in values else function.call(*values)

    return evaluate


def _chain(first: _Evaluate, rest: list[tuple[bytes, _Evaluate]]) -> _Evaluate:
    """Apply operators from left to right, in a loop, so that a long sum needs no deep stack."""

    def evaluate(row: Row) -> Value:
        value = first(row)
        for sign, operand in rest:
            if sign == b"&&":
                value = float(is_true(value) and is_true(operand(row)))
            elif sign == b"||":
                value = float(is_true(value) or is_true(operand(row)))
            else:
                value = _BINARY[sign](value, operand(row))
        return value

    return evaluate
