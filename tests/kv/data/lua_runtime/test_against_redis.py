"""Hundreds of scripts, a line each, beside a real redis-server: replies and what they leave."""

from pathlib import Path

import pytest

from tests.kv.data.lua_runtime.runtime_kit import RuntimePair
from tests.kv.differential import Pair

FILES = sorted(Path(__file__).with_name("scripts").iterdir())
SINCE_7_2 = {b"return redis.call('blpop','zz',0)": None, b"return redis.call('wait',1,1)": 1}
"""The results of scripts that Redis 7.0 and feature level 1 refuse."""


@pytest.mark.slow
@pytest.mark.parametrize("file", FILES, ids=[file.stem for file in FILES])
def test_scripts_give_the_same_replies_and_data_as_in_redis(pair: Pair, file: Path) -> None:
    pair.clear()
    pair.run([[b"RPUSH", b"a", b"b"]])
    different: list[str] = []
    for script in file.read_bytes().splitlines():
        if script in SINCE_7_2 and isinstance(pair, RuntimePair):
            assert pair.ours([b"EVAL", script, b"0"]) == SINCE_7_2[script]
            continue
        try:
            pair.run([[b"EVAL", script, b"2", b"{k}1", b"{k}2", b"arg1", b"arg2", b"3"]])
        except AssertionError as error:
            different.append(f"{script.decode('latin-1')}\n{error}")
    assert not different, "\n\n".join(different)
    keys = pair.theirs([b"EVAL", b"return table.concat(redis.call('keys','*'),' ')", b"0"]).split()
    for key in sorted(keys):
        pair.run([[b"TYPE", key], [b"STRLEN", key], [b"LRANGE", key, b"0", b"-1"]])


@pytest.mark.parametrize("pair", [RuntimePair], indirect=True)
@pytest.mark.parametrize("layout", [b"!4bi3h", b"!8bi5i7", b">!2bi3d", b"!bi6i3"])
def test_struct_aligns_as_in_redis(pair: Pair, layout: bytes) -> None:
    script = b"local s = struct.pack(ARGV[1], 1, 2, 3) return {s, struct.unpack(ARGV[1], s)}"
    pair.run([[b"EVAL", script, b"0", layout]])
