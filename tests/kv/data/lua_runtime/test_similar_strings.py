"""Strings that Lua 5.1 hashes alike stay equal exactly when their bytes are."""

import pytest

from rafter_kv.data.lua_runtime import tables
from rafter_kv.results import Result
from tests.kv.data.lua_runtime.runtime_kit import Calls, run

TEXT = "local tail = ('x'):rep(1018) local function text(n) return ('%06d'):format(n) .. tail end "


def answer(command: list[bytes]) -> Result:
    first, last = map(int, command)
    return [b"%06d" % number + b"x" * 1018 for number in range(first, last + 1)]


@pytest.mark.slow
def test_strings_from_commands_equal_those_that_the_script_builds() -> None:
    script = """local kept, other = {}, {}
        for round = 1, 300 do
            local first, own = math.random(1500), math.random(1500)
            kept[own] = text(own)
            for i, value in ipairs(redis.call(first, first + math.random(60))) do
                local n = first + i - 1
                assert(value == (kept[n] or value) and (i % 9 > 0 or value == text(n)))
                kept[n] = math.random(3) > 1 and value or nil
            end
            -- Makes the string table grow and shrink, and the collector run.
            if round % 100 == 0 then other = {} end
            for i = 1, 300 do other[#other + 1] = round .. ':' .. i end
        end
        for n, value in pairs(kept) do assert(value == text(n)) end
        return 1"""
    assert run(TEXT + script, calls=Calls(answer)) == 1


@pytest.mark.interpreted
def test_nearly_all_similar_strings_bypass_their_chain(monkeypatch: pytest.MonkeyPatch) -> None:
    prepend, nodes = tables._Chain.prepend, set()

    def recording(chain: tables._Chain, node: int) -> None:
        nodes.add(node)
        prepend(chain, node)

    monkeypatch.setattr(tables._Chain, "prepend", recording)
    assert run(TEXT + "return redis.call(1, 20000)[9999] == text(9999)", calls=Calls(answer)) == 1
    assert len(nodes) > 19_000
