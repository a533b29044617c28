"""`server`, the name of the Lua table `redis` in Valkey."""

from tests.kv.data.lua_runtime.kit import Group
from tests.kv.server.transactions.kit import connected, script

LIBRARY = b"""#!lua name=server
%b.register_function('count', function(keys) return server.call('INCR', keys[1]) end)"""


def test_scripts_and_functions_can_use_the_alias() -> None:
    with connected() as client:
        assert client.run(script("return {server == redis, server.call('INCR', 'n')}")) == [1, 1]
        assert "readonly table" in client.run(script("server.call = nil"))
        assert client.run([b"FUNCTION", b"LOAD", LIBRARY % b"server"]) == b"server"
        assert client.run("FCALL count 1 n") == 2


def test_a_script_in_a_level_1_log_has_no_alias() -> None:
    assert "global variable 'server'" in str(Group().eval("return server.call('PING')"))
