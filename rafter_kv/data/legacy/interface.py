"""What current code needs to apply the scripts of feature level 1."""

# ruff: noqa: PLC0414 - these names are part of the interface
from rafter_kv.data.legacy.engine import ScriptEngine as ScriptEngine
from rafter_kv.data.legacy.script_reach import touches_only_keys as touches_only_keys
