"""Scripts and functions are found wherever they were cached, and cost what their commands cost."""

import pytest

from rafter_kv.data.state.scripts import script_name
from rafter_kv.results import OK
from tests.kv.server.transactions.kit import connected, script

SOURCE = "return redis.call('incr', KEYS[1])"
NAME = script_name(SOURCE.encode()).decode()
NO_SCRIPT = "-NOSCRIPT No matching script. Please use EVAL."
LIBRARY = b"""#!lua name=lib
redis.register_function('f', function()
    return redis.call('incr', 'a') + redis.call('incr', 'b')
end)
"""


@pytest.mark.parametrize("groups", [1, 4])
def test_a_script_that_ran_in_one_group_is_found_by_name_in_all(groups: int) -> None:
    with connected(groups) as client:
        assert client.multi(script(SOURCE, "a"), f"EVALSHA {NAME} 1 b") == [1, 1]
        assert client.multi(f"EVALSHA {NAME} 1 c", "INCR c") == [1, 2]
        assert client.run(f"EVALSHA {NAME} 2 b a") == 2
        assert client.multi("SCRIPT FLUSH", f"EVALSHA {NAME} 1 b") == [OK, NO_SCRIPT]
        assert client.run(f"EVALSHA {NAME} 2 a b") == NO_SCRIPT


@pytest.mark.parametrize("groups", [1, 4])
def test_a_script_is_found_after_a_miss_in_the_same_transaction(groups: int) -> None:
    with connected(groups) as client:
        by_name = f"EVALSHA {NAME} 1 b"
        replies = client.multi("GET c", by_name, script(SOURCE, "a"), by_name)
        assert replies == [None, NO_SCRIPT, 1, 1]


def test_eval_ro_caches_its_script() -> None:
    with connected() as client:
        client.run(script("return 1", "a", name=b"EVAL_RO"))
        assert client.run([b"EVALSHA_RO", script_name(b"return 1"), b"1", b"b"]) == 1


@pytest.mark.parametrize("groups", [1, 4])
def test_changes_of_functions_keep_their_place_in_a_transaction(groups: int) -> None:
    with connected(groups) as client:
        missing = "-ERR Function not found"
        replies = client.multi("FCALL f 0", [b"FUNCTION", b"LOAD", LIBRARY], "FCALL f 1 c")
        assert replies == [missing, b"lib", 2]
        assert client.multi("FCALL f 1 {a}", "FUNCTION FLUSH", "FCALL f 0") == [4, OK, missing]


def test_a_function_may_have_keys_of_several_groups() -> None:
    with connected(4) as client:
        assert client.pipeline([b"FUNCTION", b"LOAD", LIBRARY], "FCALL f 2 a b") == [b"lib", 2]


def test_no_whole_value_travels_for_a_script() -> None:
    source = """
        redis.call('zadd', 'a', redis.call('incr', 'c'), redis.call('rpoplpush', 'b', 'd'))
        return {redis.call('zcard', 'a'), redis.call('blpop', 'none', 'b', 0)[2]}"""
    with connected() as client:
        words = " ".join(f"{number:0100}" for number in range(1000))
        client.pipeline(f"ZADD a {words}", f"RPUSH b {words} job")
        assert client.run(script(source, "a b")) == [501, b"0" * 100]
        assert 0 < len(repr(client.lanes.traffic)) < len(words) // 10
