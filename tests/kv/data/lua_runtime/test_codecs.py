"""The fast paths of cjson and cmsgpack agree with the Lua implementations."""

import msgpack
import pytest

from tests.kv.data.lua_runtime.runtime_kit import run


@pytest.mark.parametrize(
    "data",
    [
        msgpack.packb([1, None, {"a": [1.5, True], "b": None}, "x", -(2**63)]),
        msgpack.packb([2**64 - 1]),
        msgpack.packb({1: 2}),
        msgpack.packb({None: 2}),
        msgpack.packb([b"binary"]),
        msgpack.packb([msgpack.Timestamp(1)]),
        msgpack.packb([msgpack.ExtType(1, b"")]),
        b"\x90\x90",
        b"\x92\x01",
        b"\xc2",
        b"\xc1",
        b"",
    ],
)
def test_msgpack_unpacks_the_same_on_both_paths(data: bytes) -> None:
    script = "return cmsgpack.pack(pcall(cmsgpack.{}, ARGV[1], 0))"
    assert run(script.format("unpack"), data) == run(script.format("unpack_limit"), data)


@pytest.mark.parametrize(
    "text",
    [
        b'{"a":[1,true,false,null,"x",{},[]],"b":{"c":-1.5e3},"a":2}',
        b"[true,false,null]",
        b"[-0]",
        b"[-0.0]",
        b"[1e999]",
        b"[123456789012345678901234567890,9007199254740993]",
        rb'["\ud83d\ude00\u0000\/"]',
        rb'["\ud83d"]',
        b'["\xff"]',
        b'["\n"]',
        b"[0x10]",
        b"[1,]",
        b"false",
        b"null",
        b"",
        pytest.param(b"[" * 1001 + b"]" * 1001, id="deep"),
    ],
)
def test_json_decodes_the_same_on_both_paths(text: bytes) -> None:
    script = "return {{pcall(function() return cjson.new().encode({}.decode(ARGV[1])) end)}}"
    assert run(script.format("cjson"), text) == run(script.format("cjson.new()"), text)


@pytest.mark.slow
@pytest.mark.parametrize(
    "value",
    [
        "{a = {1, 'x', {}, {'y'}}, b = false, c = cjson.null, d = 'z'}",
        "{1/3, 1e14, 2^63, -1/math.huge}",
        "{[ARGV[1]] = ARGV[1]}",
        "ARGV[1]",
        r"{'\255'}",
        "{1, nil, 3}",
        "{1, a = 2}",
        "{[2] = 2, [1] = 1}",
        "{[false] = 1}",
        "{0/0}",
        "{1/0}",
        "{type}",
        "setmetatable({}, {__index = error})",
        "nil",
    ],
)
def test_json_encodes_the_same_on_both_paths(value: str) -> None:
    fast, slow = (
        run(f"return {{pcall({library}.encode, {value})}}", bytes(range(255)))
        for library in ("cjson", "cjson.new()")
    )
    assert fast == slow
