"""Compiled scripts and functions."""

from rafter_kv.data.lua_runtime.program import Function, read_functions


def test_registered_functions_are_read_in_threes() -> None:
    assert read_functions([b"f", False, b"", b"g", b"text", b"a,b"]) == [
        Function(b"f", None, frozenset()),
        Function(b"g", b"text", frozenset((b"a", b"b"))),
    ]
