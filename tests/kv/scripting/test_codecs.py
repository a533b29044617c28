"""The fast paths of cjson and cmsgpack agree with the Lua implementations."""

import msgpack
import pytest

from tests.kv.scripting.runtime_kit import run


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
