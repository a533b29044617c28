"""What current code needs to apply and route the scripts of feature level 1."""

# ruff: noqa: PLC0414 - these names are part of the interface
from rafter_kv.data.legacy.engine import ScriptEngine as ScriptEngine
from rafter_kv.data.legacy.script_reach import SCRIPTS, learn, stays_in_group
from rafter_kv.data.legacy.script_reach import touches_only_keys as touches_only_keys
from rafter_kv.data.lua_runtime.runtime import known_script
from rafter_kv.results import Arguments


def runs_in_log(command: Arguments) -> bool:
    """Return whether a script whose keys are in one group is logged there as it is."""
    if command[0] not in SCRIPTS:
        return True
    program = known_script(command[1].lower()) if command[0].startswith(b"EVALSHA") else None
    if program is not None:
        learn(program.name, program.source)
    return stays_in_group(command)
