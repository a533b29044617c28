"""The exception that stops a script."""

from rafter_kv.data.lua_runtime.stopped import ScriptStopped


def test_a_subclass_has_its_error_line() -> None:
    class Killed(ScriptStopped):
        pass

    assert Killed("-ERR killed").line == "-ERR killed"
