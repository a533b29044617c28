"""`server`, the name of the Lua table `redis` in Valkey."""

import pytest

from tests.kv.server.transactions.kit import connected, script

LIBRARY = b"""#!lua name=server
%b.register_function('count', function(keys) return server.call('INCR', keys[1]) end)"""


def test_scripts_and_functions_can_use_the_alias() -> None:
    with connected() as client:
        assert client.run(script("return {server == redis, server.call('INCR', 'n')}")) == [1, 1]
        assert "readonly table" in client.run(script("server.call = nil"))
        assert client.run([b"FUNCTION", b"LOAD", LIBRARY % b"server"]) == b"server"
        assert client.run("FCALL count 1 n") == 2


@pytest.mark.parametrize("groups", [1, 4])
def test_a_library_that_older_nodes_cannot_load_is_refused(groups: int) -> None:
    with connected(groups, level=2) as client:
        assert "feature level 3" in client.run([b"FUNCTION", b"LOAD", LIBRARY % b"server"])
        assert client.run([b"FUNCTION", b"LOAD", LIBRARY % b"redis"]) == b"server"


def test_a_script_in_a_level_1_log_has_no_alias() -> None:
    with connected(1, level=1) as client:
        assert "global variable 'server'" in client.run(script("return server.call('PING')"))
