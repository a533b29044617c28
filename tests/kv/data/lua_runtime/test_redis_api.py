"""The stateless parts of the Lua API. The rest: test_against_redis.py."""

import math
import struct

from rafter_kv.data.lua_runtime.redis_api import pack_double, pack_short_double, unpack_double


def test_doubles_are_packed_as_c_does() -> None:
    assert pack_double(0.0, 8, True, True) == struct.pack(">d", -0.0)
    assert pack_double(1e300, 4, False, False) == struct.pack("<f", math.inf)
    assert pack_short_double(1.5) == b"\xca" + struct.pack(">f", 1.5)
    assert pack_short_double(0.1) == b"\xcb" + struct.pack(">d", 0.1)
    assert pack_short_double(math.inf) == b"\xca" + struct.pack(">f", math.inf)
    assert unpack_double(struct.pack("<f", 1.5), False) == 1.5
